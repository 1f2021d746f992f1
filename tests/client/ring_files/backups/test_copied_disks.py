"""Real workers report a copy of their disk or of their backup, and the printed ways out work."""

import os
import shutil

from tests.client.ring_files.backups.both_stores import InBucket
from tests.client.ring_files.backups.support import SIZE, notes
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.named_rings import worker
from uring.client.ring_files.backups.worker_process import child_connection, worker_backup
from uring.client.ring_files.backups.worker_process.receivers import Receivers
from uring.client.wrappers import core_of


class CopyTestCase(WorkerTestCase):
    def findings(self, part="findings"):
        return self.client.all_rings()[0][part]

    def wait_for_finding(self, text):
        return wait_until(
            lambda: next((it for it in self.findings() if text in it["text"]), None), text
        )

    def wait_until_healthy(self, *names):
        def is_healthy():
            reports = map(self.report_of, names)
            is_known = all(it.get("id") and it["age"] is not None for it in reports)
            return is_known and not (self.findings() or self.client.health().notices)

        wait_until(is_healthy, "current backups")

    def backed_up_notes(self):
        self.restore("all")
        return notes(self.base / "all/1/db")


class OutdatedDiskTestCase(CopyTestCase):
    def setUp(self):
        super().setUp()
        self.root = self.base / "a/vnodes"
        with self.join("a") as a:
            self.write(a, 1, "old")
        shutil.copytree(self.root, self.base / "snapshot")
        with self.join("a") as a:
            self.write(a, 1, "newer")
        shutil.rmtree(self.root)
        (self.base / "snapshot").rename(self.root)

    def printed(self, start):
        steps = self.wait_for_finding("another copy of its disk")["next"]
        return next(it for it in steps if it.startswith(start))


class SnapshotTests(OutdatedDiskTestCase):
    def test_the_worker_keeps_serving_and_continues_once_its_disk_is_kept(self):
        with self.join("a") as a:
            keep = self.printed("rm ")
            self.wait_for_notice("another copy of its disk")
            self.write(a, 1, "afterwards")
            self.run_printed(keep)
            self.wait_until_healthy("a")
            self.assertEqual(self.report_of("a")["notice"], "")
        self.assertEqual(self.backed_up_notes(), ["old", "afterwards"])

    def test_loading_the_backup_keeps_the_disks_own_writes(self):
        with self.join("a") as a:
            load = self.printed("uring ring recover")
            self.write(a, 1, "afterwards")
        self.run_printed(load)
        with self.join("a") as a:
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.write(a, 1, "last")
            self.wait_until_healthy("a")
            self.assertEqual(self.report_of("a")["notice"], "")
        self.assertEqual(self.backed_up_notes(), ["old", "newer", "last"])
        (aside,) = self.base.glob("a/vnodes.*")
        self.assertEqual(notes(aside / "1/db"), ["old", "afterwards"])


class BucketSnapshotTests(InBucket, SnapshotTests):
    pass


class RenewedBackupTests(CopyTestCase):
    """The disk goes back to a time before the ring's backup was lost, and begun again."""

    def setUp(self):
        super().setUp()
        with self.join("a") as a:
            self.write(a, 1, "old")
        shutil.copytree(self.base / "a", self.base / "snapshot")
        shutil.rmtree(self.backup)
        self.backup.mkdir()
        (self.base / "a/ring/backup.json").unlink()
        with self.join("a") as a:
            self.write(a, 1, "newer")
        shutil.rmtree(self.base / "a/vnodes")
        (self.base / "snapshot/vnodes").rename(self.base / "a/vnodes")
        (self.base / "snapshot/ring/backup.json").rename(self.base / "a/ring/backup.json")

    def printed(self, start):
        steps = self.wait_for_finding("another backup of this ring")["next"]
        return next(it for it in steps if it.startswith(start))

    def test_the_printed_command_loads_the_later_writes(self):
        with self.join("a"):
            load = self.printed("uring ring recover")
        self.run_printed(load)
        with self.join("a") as a:
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.write(a, 1, "last")
            self.wait_until_healthy("a")
        self.assertEqual(self.backed_up_notes(), ["old", "newer", "last"])

    def test_the_printed_command_continues_the_backup_with_this_disk(self):
        with self.join("a") as a:
            self.run_printed(self.printed("rm "))
            self.write(a, 1, "last")
            wait_until(lambda: self.report_of("a").get("id") and not self.findings(), "the backup")
        self.assertEqual(self.backed_up_notes(), ["old", "last"])


class OutdatedWorkerTests(OutdatedDiskTestCase):
    def test_its_vnodes_move_only_after_the_operator_has_chosen(self):
        self.patch(worker_backup, "FIRST_LOOK_SECONDS", 3600)
        with self.join("b"), self.join("a") as a:
            keep = self.printed("rm ")
            self.assertEqual(self.ring.owner(vnode=SIZE - 1).name, "a")
            self.assertFalse(core_of(a)._resources.vnode_tasks)
            self.run_printed(keep)
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.assertEqual(self.ring.owner(vnode=SIZE - 1).name, "b")

    def test_a_stored_verdict_holds_its_vnodes_while_the_backup_is_unreachable(self):
        self.patch(Receivers, "may_receive", lambda *_: True)  # "b" has no backup
        with self.join("a"):
            keep = self.printed("rm ")
        self.backup.rename(self.base / "away")
        with self.join("a") as a, self.join("b", backup=None):
            self.wait_for_finding("hands no vnodes over")
            self.assertFalse(core_of(a)._resources.may_send)
            self.assertEqual(self.ring.owner(vnode=SIZE - 1).name, "a")
            self.run_printed(keep)
            self.assertTrue(self.ring.wait(WAIT_SECONDS))

    def test_a_backup_that_hangs_from_the_start_delays_moves_only_briefly(self):
        self.patch(Receivers, "may_receive", lambda *_: True)  # "b" has no backup
        self.patch(worker_backup, "FIRST_LOOK_SECONDS", 0.2)
        self.patch(worker, "LAST_ROUND_SECONDS", 0)
        self.patch(child_connection, "STALL_SECONDS", 3600)
        (self.backup / "backup.json").unlink()
        os.mkfifo(self.backup / "backup.json")
        with self.join("a"), self.join("b", backup=None):
            self.assertTrue(self.ring.wait(WAIT_SECONDS))

    def test_a_root_without_its_number_is_a_notice(self):
        next(self.root.glob("backup-sequence-*")).unlink()
        with self.join("a"):
            wait_until(lambda: "no sequence number" in str(self.findings("notices")), "the notice")


class SeveralWorkersTests(CopyTestCase):
    def test_a_worker_that_has_kept_the_original_of_a_moved_backup_is_reported(self):
        self.patch(worker_backup, "BEHIND_SECONDS", 0)
        with self.join("a"), self.join("b"):
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.wait_until_healthy("a", "b")
        original = self.backup
        self.backup = shutil.copytree(original, self.base / "moved")
        with self.join("a"):
            with self.join("b", backup=original) as b:
                self.wait_for_finding("another copy of the backup than the worker 'b'")
                self.write(b, SIZE - 1, "one")
            with self.join("b"):
                self.wait_until_healthy("a", "b")
        self.restore("all")
        self.assertEqual(notes(self.base / f"all/{SIZE - 1}/db"), ["one"])

    def test_a_machine_that_has_left_can_return_after_another_has_had_its_name(self):
        def join_and_leave():
            with self.join("b") as b:
                self.assertTrue(self.ring.wait(WAIT_SECONDS))
                self.wait_until_healthy("a", "b")
                self.assertTrue(b.leave(WAIT_SECONDS))

        with self.join("a"):
            join_and_leave()
            (self.base / "b").rename(self.base / "first")
            join_and_leave()
            shutil.rmtree(self.base / "b")
            (self.base / "first").rename(self.base / "b")
            join_and_leave()
