"""The commands and their errors with real workers, but with one node and no further faults."""

import shlex
import subprocess
from pathlib import Path

from click.testing import CliRunner
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.long.backups.load import send_all
from tests.long.backups.orders import commands, mistakes, sites
from tests.long.backups.site import running_site
from tests.long.backups.tenants import Tenant
from tests.selection import slow
from tests.support.disk import directory_in_memory
from tests.support.waiting import wait_until
from uring.cli.exit_codes import CONFLICT
from uring.cli.main import main
from uring.cli.ring_orders import rolling_back, waiting
from uring.client.internal import change_ring, ring_state_of
from uring.client.named_rings.backups.reading import silence


def _run_here(*arguments):
    """Run a command in this process, so that patches apply to it."""
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    return subprocess.CompletedProcess(arguments, result.exit_code, result.stdout, result.stderr)


@slow
class CommandTests(SynchronousTestCase):
    def setUp(self):
        directory = Path(self.enterContext(directory_in_memory()))
        options = {"ttl": 60, "backup_interval": 0.2, "backup_keep": commands.KEEP_SECONDS}
        self.site = self.enterContext(running_site(directory, **options))
        self.site.uring = _run_here
        self.patch(silence, "SILENT_SECONDS", 0)

    def check(self, *checks):
        self.assertEqual([promise for promise, holds in checks if not holds], [])

    def end_lease(self, name):
        self.site.client.revoke(ring_state_of(self.site.ring).processes[name].lease)

    def test_wrong_commands_change_nothing(self):
        self.check(*mistakes.wrong_commands(self.site))

    def test_a_cancelled_rollback_fails_and_a_finished_one_can_be_undone(self):
        def cancel_unseen(ring, vnodes):
            change_ring(ring, "RecoverRing", force=True)
            wait_until(lambda: not commands.open_orders(site), "the order's end")
            return waiting.wait_for(ring, vnodes)

        site = self.site
        commands.begin(site, "a")
        tenant = Tenant(1, "file")
        mistake = commands.kill_after_backup(site, [tenant])
        self.end_lease("a")
        site.add("a")
        send_all(site, "leave_open", [tenant])
        patch = self.patch(rolling_back, "wait_for", cancel_unseen)
        done = site.uring("ring", *mistake.arguments, "--ring", site.ring.name, "--yes")
        patch.restore()
        self.assertEqual(done.returncode, CONFLICT)
        self.assertIn("was cancelled", done.stderr)

        send_all(site, "close", [tenant])
        send_all(site, "write", [tenant])
        site.restores.wait_until_current()
        undone = {tenant: site.history.last_state(tenant)}
        undo = commands.run(site, *mistake.arguments)["undo"]
        mistake.expect_undone(site)
        send_all(site, "write")
        site.restores.wait_until_current()
        commands.Mistake(shlex.split(undo)[2:], undone).roll_back(site)
        site.restores.expect_every_write()
        self.check(*site.check_end())

    def test_a_rollback_succeeds_with_nodes_that_do_not_record_its_end(self):
        def wait_as_with_0_14(ring, vnodes):
            state = waiting.wait_for(ring, vnodes)
            return replace(state, record=replace(state.record, rolled_back=None))

        commands.begin(self.site, "a")
        mistake = commands.kill_after_backup(self.site, [Tenant(1, "file")])
        self.end_lease("a")
        self.site.add("a")
        self.patch(rolling_back, "wait_for", wait_as_with_0_14)
        mistake.roll_back(self.site)
        self.check(*self.site.check_end())

    def test_a_new_machine_with_a_lost_name_is_pointed_out_and_can_be_recovered(self):
        site = self.site
        site.add("a")
        for is_new in False, True:
            commands.begin(site, "b")
            site.workers["b"].kill()
            self.end_lease("b")
            loss = commands.give_up(site, site.workers["b"])
            question = site.uring("ring", *loss.arguments, "--ring", site.ring.name).stderr
            self.assertEqual("already recovered" in question, is_new, question)
            self.assertEqual("remove the new b" in question, is_new, question)
            self.check(loss.recover(site))
        self.assertEqual(commands.run(site, *loss.arguments)["successors"], [])

    def test_one_command_recovers_a_tenant_a_machine_or_the_site(self):
        site = self.site
        commands.begin(site, "a", "b")
        tenants = [Tenant(site.vnodes_of("a")[0], "wal")]
        mistake = commands.kill_after_backup(site, tenants)
        self.end_lease("a")
        site.add("a")
        send_all(site, "delete", tenants)
        mistake.roll_back(site)
        site.workers["b"].kill()
        self.end_lease("b")
        self.check(commands.give_up(site, site.workers["b"]).recover(site))
        send_all(site, "write")
        self.check(sites.lose_site(site).recover(site))
        commands.begin(site, "c")
        site.restores.expect_every_write()
        self.check(*site.check_end())
