"""A node reports backups that go to its data's disk because their own is not mounted."""

import os
import subprocess
import tempfile
from pathlib import Path

from twisted.trial.unittest import SkipTest

from tests.raft_node.periodic_backups import HOUR, PeriodicTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.core.diagnosis.findings import Kind
from uring.raft_node.backup.schedule import RESCAN_SECONDS

MEMORY = "/dev/shm"


class BackupDiskTests(PeriodicTestCase):
    def setUp(self):
        super().setUp()
        if not os.path.isdir(MEMORY) or os.stat(MEMORY).st_dev == self.path.stat().st_dev:
            raise SkipTest("there is no second file system")
        self.disk = Path(self.enterContext(tempfile.TemporaryDirectory(dir=MEMORY)))
        self.keep = 1

    def mount(self):
        self.path.rename(self.path.with_name("hidden"))
        self.path.symlink_to(self.disk)

    def unmount(self):
        self.path.unlink()
        self.path.with_name("hidden").rename(self.path)

    def back_up(self):
        self.wall += HOUR
        self.pass_time(30)

    def restart(self):
        self.periodic.stop()
        self.periodic = self.make(self.harness)
        self.pass_time(30)

    def lose_disk(self):
        self.mount()
        self.back_up()
        self.unmount()
        self.back_up()
        return self.findings()[Kind.FAILING_BACKUPS].text

    def test_the_finding_outlasts_backups_and_restarts_until_the_disk_is_mounted(self):
        self.assertIn("have vanished", self.lose_disk())
        self.assertEqual(self.names(), [self.status()["last"]])
        for step in (self.back_up, self.restart):
            step()
            self.assertIn(Kind.FAILING_BACKUPS, self.findings())
        self.mount()
        self.pass_time(2 * RESCAN_SECONDS)
        self.assertEqual((self.findings(), self.names()), ({}, [self.status()["last"]]))
        self.unmount()  # the mount point has its own backups by now
        self.restart()
        self.assertIn(Kind.FAILING_BACKUPS, self.findings())

    @slow
    def test_the_printed_command_accepts_the_datas_disk(self):
        command = self.lose_disk().partition("run: ")[2]
        subprocess.run(command, shell=True, check=True, timeout=WAIT_SECONDS)
        self.pass_time(2 * RESCAN_SECONDS)
        self.assertEqual(self.findings(), {})

    def test_deleted_backups_are_no_finding_if_the_disk_is_the_same(self):
        for prepare in (lambda: None, self.mount):
            prepare()
            self.back_up()
            (self.path / self.status()["last"]).unlink()
            self.back_up()
            self.assertEqual(self.findings(), {})

    def test_backups_that_were_moved_to_the_datas_disk_are_no_finding(self):
        self.mount()
        self.back_up()
        self.unmount()
        (self.disk / self.status()["last"]).move_into(self.path)
        for _ in range(2):  # the first one deletes the moved backup
            self.back_up()
            self.assertEqual(self.findings(), {})

    def test_another_backup_folder_is_no_finding(self):
        self.mount()
        self.back_up()
        self.path = self.path.with_name("hidden")
        self.restart()
        self.assertEqual(self.findings(), {})
