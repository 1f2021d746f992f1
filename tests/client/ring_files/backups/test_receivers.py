"""A worker with a backup hands vnodes only to workers that write to the same one."""

import os
import re
import shutil

from twisted.trial.unittest import SynchronousTestCase

from tests.client.ring_files.backups.support import SIZE, notes
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.named_rings import worker
from uring.client.ring_files.backups.worker_process import (
    child_connection,
    receivers,
    worker_backup,
)
from uring.client.ring_files.backups.worker_process.receivers import writes_to
from uring.client.sync import FolderStorage
from uring.client.wrappers import core_of
from uring.core.recipes.worker_reports import BackupConflict, BackupReport, WorkerReport

WAITING = "does not write to its backup"


def report(**fields):
    return WorkerReport.decode(WorkerReport(BackupReport(10, 0, 0, True, **fields)).encode())


class ReportTests(SynchronousTestCase):
    def test_a_worker_that_has_opened_or_remembers_the_backup_writes_to_it(self):
        self.assertTrue(writes_to(report(id="x", remembered_id="x"), "x"))
        self.assertTrue(writes_to(report(remembered_id="x"), "x"))

    def test_a_worker_with_another_backup_or_none_does_not(self):
        others = report(id="y", remembered_id="x"), report(remembered_id="y", sequence=1)
        without = None, WorkerReport(lacks_backup=True), report(remembered_id="", sequence=1)
        for each in (*others, *without):
            self.assertFalse(writes_to(each, "x"), each)

    def test_a_worker_whose_disk_is_a_copy_does_not(self):
        conflict = BackupConflict("another copy of its disk has written", ())
        self.assertFalse(writes_to(report(remembered_id="x", conflict=conflict), "x"))

    def test_a_worker_of_the_previous_release_counts_once_it_has_used_the_backup(self):
        reports = report(id="x"), report(sequence=1), report(id="y", sequence=1), report()
        self.assertEqual([writes_to(each, "x") for each in reports], [True, True, False, False])


class MoveTests(WorkerTestCase):
    def setUp(self):
        super().setUp()
        self.patch(receivers, "START_SECONDS", 0)
        self.patch(receivers, "SLOW_POLL_SECONDS", 0.05)
        self.other = self.base / "other"
        self.other.mkdir()
        self.running = {}
        self.addCleanup(lambda: [self.stop(name) for name in list(self.running)])

    def start(self, name, backup):
        """Start or restart a worker, and wait until it has tried its backup."""
        self.stop(name)
        if backup is None:
            storage = FolderStorage(self.base / name / "vnodes")
            joining = self.ring.join(storage, worker=name, directory=self.base / name / "ring")
        else:
            joining = self.join(name, backup=str(backup))
        self.running[name] = joining
        joined = joining.__enter__()
        if backup is not None:
            wait_until(lambda: any(map(self.report_of(name).get, ("id", "cause"))), "a round")
        return joined

    def stop(self, name):
        if name in self.running:
            self.running.pop(name).__exit__(None, None, None)

    def settle(self):
        self.assertTrue(self.ring.wait(WAIT_SECONDS))

    def stuck(self):
        (ring,) = self.client.all_rings()
        return " ".join(each["text"] for each in ring["stuck"])

    def assert_keeps_all(self, owner):
        wait_until(lambda: WAITING in self.stuck(), "the report")
        self.assertEqual(len(owner.vnodes), SIZE)
        self.write(owner, SIZE - 1, "still served")

    def disconnect_backup(self):
        self.backup.rename(self.base / "away")
        wait_until(lambda: not any(self.report_of(it)["id"] for it in self.running), "the outage")

    def test_a_worker_with_another_backup_or_none_gets_vnodes_only_once_that_is_corrected(self):
        a = self.start("a", self.backup)
        for backup in (self.other, None):
            self.start("b", backup)
            self.assert_keeps_all(a)
            self.stop("b")
            wait_until(lambda: WAITING not in self.stuck(), "the report's end")
        b = self.start("b", self.backup)
        self.settle()
        self.assertEqual(len(b.vnodes), SIZE // 2)

    def test_the_printed_command_removes_the_target(self):
        a = self.start("a", self.backup)
        b = self.start("b", self.other)
        self.assert_keeps_all(a)
        words = re.search("run: uring ring (.*)", self.stuck())[1].split()
        self.assertEqual(self.uring(*words).exit_code, 0)
        self.settle()
        wait_until(lambda: b.has_left and not self.stuck(), "the report's end")

    def test_a_restart_without_backup_evacuates_a_worker_anyway(self):
        a = self.start("a", self.backup)
        self.write(a, 1, "one")
        self.disconnect_backup()
        b = self.start("b", self.backup)
        self.uring("remove", "a")
        self.assert_keeps_all(a)
        a = self.start("a", None)
        wait_until(lambda: a.has_left, "the evacuation")
        self.assertEqual(notes(core_of(b)._storage.path(1) / "db")[0], "one")

    def test_during_an_outage_a_worker_is_evacuated_to_one_that_remembers_the_backup(self):
        a = self.start("a", self.backup)
        self.start("b", self.backup)
        self.settle()
        self.disconnect_backup()
        b = self.start("b", self.backup)
        self.assertTrue(a.leave(WAIT_SECONDS))
        self.assertEqual(len(b.vnodes), SIZE)

    def test_a_backup_that_hangs_prevents_no_evacuation(self):
        for name in ("a", "b"):
            self.start(name, self.backup)
        self.settle()
        for name in ("a", "b"):
            self.stop(name)
        self.patch(worker_backup, "FIRST_LOOK_SECONDS", 0.2)
        self.patch(worker, "LAST_ROUND_SECONDS", 0)
        self.patch(child_connection, "STALL_SECONDS", 3600)
        (self.backup / "backup.json").unlink()
        os.mkfifo(self.backup / "backup.json")
        with self.join("a") as a, self.join("b"):
            self.assertTrue(a.leave(WAIT_SECONDS))

    def test_during_an_outage_a_worker_that_begins_its_own_backup_gets_nothing(self):
        self.start("a", self.backup)
        self.disconnect_backup()
        a = self.start("a", self.backup)
        self.start("b", self.other)
        self.assertTrue(self.report_of("b")["id"])
        self.assert_keeps_all(a)

    def test_a_worker_that_remembers_the_backup_at_another_place_gets_nothing(self):
        a = self.start("a", self.backup)
        self.start("b", self.backup)
        self.settle()
        b = self.start("b", self.other)
        self.uring("remove", "a")
        wait_until(lambda: WAITING in self.stuck(), "the report")
        self.assertEqual((len(a.vnodes), len(b.vnodes)), (SIZE // 2, SIZE // 2))

    def test_vnodes_move_after_a_backup_is_added_moved_begun_again_and_removed(self):
        def check_moves(backup):
            for name in ("a", "b"):
                self.start(name, backup)
            c = self.start("c", backup)
            self.settle()
            self.assertTrue(c.vnodes)
            self.assertTrue(c.leave(WAIT_SECONDS))
            self.stop("c")
            shutil.rmtree(self.base / "c")

        for name in ("a", "b"):
            self.start(name, None)
        self.settle()
        check_moves(self.backup)
        for name in ("a", "b"):
            self.stop(name)
        check_moves(shutil.copytree(self.backup, self.base / "copy"))
        check_moves(self.other)
        check_moves(None)
