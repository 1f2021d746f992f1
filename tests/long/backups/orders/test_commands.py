"""The commands and their errors with real workers, but with one node and no further faults."""

import subprocess
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.long.backups.load import send_all
from tests.long.backups.orders import commands, mistakes, sites
from tests.long.backups.site import running_site
from tests.long.backups.tenants import Tenant
from tests.selection import slow
from tests.support.disk import directory_in_memory
from uring.cli.main import main
from uring.client.internal import ring_state_of
from uring.client.named_rings.backups import claim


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
        self.patch(claim, "SILENT_SECONDS", 0)

    def check(self, *checks):
        self.assertEqual([promise for promise, holds in checks if not holds], [])

    def end_lease(self, name):
        self.site.client.revoke(ring_state_of(self.site.ring).processes[name].lease)

    def test_wrong_commands_change_nothing(self):
        self.check(*mistakes.wrong_commands(self.site))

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
