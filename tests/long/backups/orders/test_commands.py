"""The commands and their errors with real workers, but with one node and no further faults."""

import operator
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.long.backups import VNODES
from tests.long.backups.load import send_all
from tests.long.backups.orders import commands, mistakes, sites
from tests.long.backups.site import running_site
from tests.long.backups.tenants import Tenant
from tests.selection import slow
from tests.support.disk import directory_in_memory
from tests.support.waiting import wait_until
from uring.cli.exit_codes import CONFLICT
from uring.cli.main import main
from uring.cli.rings.orders import rolling_back, waiting
from uring.client.internal import change_ring, ring_state_of
from uring.client.ring_files.backups.shared import restoring
from uring.core.recipes import problems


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
        self.patch(restoring, "SILENT_SECONDS", 0)

    def check(self, *checks):
        self.assertEqual([promise for promise, holds in checks if not holds], [])

    def end_lease(self, name):
        self.site.client.revoke(ring_state_of(self.site.ring).processes[name].lease)

    def test_wrong_commands_change_nothing(self):
        self.check(*mistakes.wrong_commands(self.site))

    def test_a_cancelled_rollback_fails_and_a_finished_one_can_be_undone(self):
        def cancel_unseen(ring, vnodes, is_hopeless):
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
            self.assertNotIn("older copy", question)
            self.check(loss.recover(site))
        self.assertEqual(commands.run(site, *loss.arguments)["successors"], [])

    def stop(self, name):
        self.site.workers[name].kill()
        self.end_lease(name)

    def remove_after_a_rollback(self):
        """Return the doctor's report, once the worker with the replaced files has left."""
        site = self.site
        commands.begin(site, "a")
        mistake = commands.kill_after_backup(site, [Tenant(1, "file")])
        self.end_lease("a")
        site.add("a", "b")
        mistake.roll_back(site)
        worker = commands.owner_of(site, 1)
        self.remove(worker, f"uring ring remove --ring {site.ring.name} {worker.name}")
        report = site.uring("--text", "doctor").stdout
        shown = site.uring("--text", "ring", "show", "--ring", site.ring.name)
        for text in report, shown.stdout + shown.stderr:
            self.assertRegex(text, f"storage of .*'{worker.name}'(?s:.*)replaced/")
        return worker, report

    def remove(self, worker, printed):
        self.run_printed("remove", printed)
        self.site.wait_until_expired(worker)
        worker.kill()
        self.run_printed("wait", f"uring ring wait --ring {self.site.ring.name} --timeout 20")

    def run_printed(self, name, text, *options):
        (command,) = re.findall(f"uring (ring {name} .*)", text)
        done = self.site.uring(*shlex.split(command, comments=True), *options)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done

    def test_replaced_files_of_a_removed_worker_are_reported_until_it_has_discarded_them(self):
        site = self.site
        worker, report = self.remove_after_a_rollback()
        refused = commands.run(site, "discard", worker.name, codes=[CONFLICT])["refused"]
        self.assertEqual(refused, [1])
        site.add(worker.name)
        self.run_printed("discard", report, "--yes")
        self.remove(worker, report)
        self.assertEqual(list(worker.root.glob(".replaced/*")), [])
        self.assertNotIn(worker.name, ring_state_of(site.ring).members)
        self.check_recovered()

    def test_replaced_files_of_a_removed_worker_are_reported_until_it_is_abandoned(self):
        _, report = self.remove_after_a_rollback()
        self.assertIn("save them", self.run_printed("abandon", report, "--yes").stderr)
        self.check_recovered()

    def write_after_a_copy(self):
        """Return a copy of the backup that lacks the last writes.  The worker a is then dead."""
        site = self.site
        commands.begin(site, "a")
        self.stop("a")
        older = shutil.copytree(site.backup, site.directory / "older")
        commands.begin(site, "a")
        self.stop("a")
        return older

    def swap_the_backup_for(self, older):
        newer = self.site.backup.rename(self.site.directory / "newer")
        older.rename(self.site.backup)
        return newer

    def start_refusing_loader(self):
        """Return the cause, which the log, the doctor and the ring's commands all name."""
        site = self.site
        loader = site.start_worker("a")
        wait_until(lambda: len(ring_state_of(site.ring).all_missing) == VNODES, "the refusals")
        wait_until(lambda: "older copy" in site.uring("--text", "doctor").stdout, "the finding")
        self.assertIn("older copy", loader.output)
        for command in ["show"], ["wait", "--timeout", 0.1]:
            done = site.uring("--text", "ring", *command, "--ring", site.ring.name)
            self.assertIn("older copy", done.stdout + done.stderr)
        return site.uring("--text", "doctor").stdout

    def check_recovered(self):
        site = self.site
        send_all(site, "write")
        site.restores.expect_every_write()
        wait_until(lambda: not site.uring("doctor").returncode, "a healthy doctor")
        self.check(*site.check_end())

    def test_a_loader_with_an_older_copy_serves_every_write_once_its_backup_is_corrected(self):
        site = self.site
        older = self.write_after_a_copy()
        self.check(commands.give_up(site, site.workers["a"]).recover(site))
        site.storage_options["backup"] = older
        self.start_refusing_loader()
        self.stop("a")
        for report in site.client.keys(problems.PREFIX):  # the doctor would show it for a while
            site.client.revoke(report.lease)
        site.storage_options["backup"] = site.backup
        site.add("a")
        self.check_recovered()

    def test_the_printed_command_makes_a_loader_serve_its_older_copy(self):
        site = self.site
        newer = self.swap_the_backup_for(self.write_after_a_copy())
        commands.give_up(site, site.workers["a"])
        commands.run(site, "recover", "--from", newer, "--lost", "a")
        (command,) = set(
            re.findall(r"run `uring ring (recover .*?--from \S+)`", self.start_refusing_loader())
        )
        commands.run(site, *shlex.split(command))
        self.check_recovered()

    def test_a_repeated_command_shows_and_pins_the_state_that_replaces_an_empty_start(self):
        def recover(backup):
            arguments = "recover", "--from", backup, "--everything"
            result = commands.run(site, *arguments, codes=[CONFLICT])
            orders = ring_state_of(site.ring).orders.values()
            return result["complete_at"], [(each.kind, each.manifest) for each in orders]

        site = self.site
        self.patch(waiting, "RETRY_SECONDS", 0)
        newer = self.swap_the_backup_for(self.write_after_a_copy())
        commands.give_up_all(site)
        site.ring.delete()
        site.ring.create(VNODES)
        with commands.moved_away(site.backup):
            site.add("b")
        first_time, first_orders = recover(newer)
        wait_until(lambda: "older copy" in site.workers["b"].output, "the refusal")
        with commands.moved_away(site.backup):  # the loader cannot finish
            older = site.backup.with_suffix(".away")
            time, orders = recover(older)
            self.assertLess(time, first_time)
            self.assertTrue(all(map(operator.lt, orders, first_orders, strict=False)), orders)
            again, same_orders = recover(newer)
            self.assertLessEqual(again, time)
            self.assertEqual(same_orders, orders)
        site.wait_until_balanced()
        site.restores.expect_every_write()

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
