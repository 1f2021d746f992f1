"""A snapshot or a clone of a worker's disk never overwrites what the other copy has backed up."""

import errno
import fcntl
import itertools
import os
import shlex
import shutil
import subprocess
from pathlib import Path

from msgspec.structs import replace

from tests.client.ring_files.backups.both_stores import for_both_stores
from tests.client.ring_files.backups.support import (
    DAY,
    HOUR,
    NO_SPACE,
    BackupTestCase,
    Machine,
    failing,
)
from tests.client.ring_files.folders.support import content, fill
from uring.cli.rings.restore.target import filling
from uring.client.named_rings.errors import BackupError, CopiedDisk
from uring.client.ring_files.backups.child_process import identity
from uring.client.ring_files.backups.shared.format import BackupFolder, Owner
from uring.client.ring_files.backups.shared.messages import StoreProgress
from uring.client.ring_files.folders.root import RECORD_NAME, is_sequence_name
from uring.core.recipes.worker_reports import BackupReport
from uring.utils.inputs.local_time import local_time
from uring.utils.system import durable_files


class Killed(BaseException):
    pass


def kill(*arguments):
    raise Killed


def number_file(machine):
    (path,) = machine.root.glob("backup-sequence-*.json")
    return path


class SequenceTestCase(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.names = (f"copy-{number}" for number in itertools.count())
        self.a.back_up({"x": b"old"})

    def new_disk(self, keep=DAY):
        """Return an empty machine with the name and the token of a."""
        machine = Machine(self, next(self.names), self.a.owner.token, keep)
        machine.owner = Owner("a", self.a.owner.token, lease=2)
        machine.opening = self.a.opening
        return machine

    def copy_of(self, original, keep=DAY):
        machine = self.new_disk(keep)
        shutil.copytree(original.root.parent, machine.root.parent, dirs_exist_ok=True)
        return machine

    def outdated_copy(self, keep=DAY):
        copy = self.copy_of(self.a, keep)
        self.a.back_up({"x": b"newer"})
        return copy

    def refusal_of(self, function):
        before = content(self.backup)
        error = self.assertRaises(CopiedDisk, function)
        self.assertEqual(content(self.backup), before)
        return error

    def record(self):
        return self.reader().backup.progress_of("a")

    def put_record(self, record):
        self.reader().backup.add_progress(record)

    def notice_of(self, machine):
        return machine.ask(StoreProgress({})).notice


@for_both_stores
class CopyTests(SequenceTestCase):
    def test_a_snapshot_changes_nothing_in_its_newer_backup(self):
        snapshot = self.outdated_copy(keep=0)
        for _ in range(2):
            self.refusal_of(snapshot.back_up)
            snapshot.restart()
        self.assert_restores({"x": b"newer"})
        self.a.back_up()

    def test_a_clone_stops_the_original_before_its_own_first_pass(self):
        clone = self.copy_of(self.a)
        clone.open()
        self.refusal_of(self.a.open)
        clone.back_up()

    def test_a_root_that_is_put_back_under_its_worker_is_noticed(self):
        snapshot = self.outdated_copy()
        shutil.copytree(snapshot.root, self.a.root, dirs_exist_ok=True)
        self.refusal_of(lambda: self.a.ask(StoreProgress({})))

    def test_a_staged_pass_is_not_published_after_the_other_copy_has_written(self):
        fill(self.a.folder, {"x": b"staged"})
        self.a.stage()
        self.copy_of(self.a).open()
        self.assert_fails(BackupError, "another copy of its disk", self.a.publish)
        self.assert_restores({"x": b"old"})

    def test_nothing_is_pruned_after_the_other_copy_has_written(self):
        self.a.back_up({"x": b"newer"})
        self.clock.advance(2 * DAY)
        self.copy_of(self.a).open()
        self.a.stage()
        self.assertEqual((self.manifests(), self.a.copier._warning), ([1, 2], ""))

    def test_only_one_of_two_copies_continues_although_they_write_at_the_same_moments(self):
        steps = itertools.count(1)
        self.patch(identity.secrets, "randbelow", lambda limit: next(steps))
        copies = [self.a, self.copy_of(self.a)]
        held = []
        holding = self.patch(BackupFolder, "add_progress", lambda *call: held.append(call))
        for each in reversed(copies):
            each.open()
        self.a.ask(StoreProgress({}))
        holding.restore()
        for call in held:
            BackupFolder.add_progress(*call)
        self.refusal_of(copies[1].open)
        self.a.back_up()

    def test_a_refusal_outlasts_a_restart_and_a_late_write(self):
        earlier = self.record()
        snapshot = self.outdated_copy()
        self.refusal_of(snapshot.open)
        self.put_record(earlier)
        snapshot.restart()
        self.refusal_of(snapshot.open)

    def test_failing_writes_do_not_let_a_snapshot_catch_up(self):
        self.patch(identity.secrets, "randbelow", lambda limit: 0)
        snapshot = self.copy_of(self.a)
        full = self.patch(BackupFolder, "add_progress", NO_SPACE)
        snapshot.open()
        for _ in range(5):
            self.assertRaises(BackupError, snapshot.ask, StoreProgress({}))
        full.restore()
        for _ in range(2):
            self.a.back_up()
        self.refusal_of(snapshot.open)

    def test_an_outdated_copy_does_not_take_the_backup_over_for_its_cluster(self):
        clone = self.outdated_copy()
        clone.opening = replace(clone.opening, cluster="staging", was_restored=True)
        self.assert_fails(BackupError, "to another cluster", clone.open)
        self.clock.advance(HOUR)
        self.refusal_of(clone.open)
        self.a.back_up()

    def test_the_refusal_says_whether_the_other_copy_still_writes(self):
        clone = self.outdated_copy()
        self.assertIn("may still be running", str(self.refusal_of(clone.open)))
        self.clock.advance(HOUR)
        self.a.back_up()
        error = self.refusal_of(clone.open)
        self.assertIn(f"{local_time(self.clock.seconds())}, and still writes there", str(error))
        self.assertIn("first stop the other copy", error.steps[0])
        self.clock.advance(60)
        error = self.refusal_of(clone.open)
        self.assertIn("has not written since", str(error))
        self.assertTrue(error.steps[0].startswith("rm "))

    def test_a_clone_with_a_backup_of_its_own_works(self):
        clone = self.outdated_copy()
        self.refusal_of(clone.open)
        (self.base / "staging").mkdir()
        clone.restart(self.base / "staging")
        clone.back_up()
        self.assertEqual(self.notice_of(clone), "")
        self.a.back_up()


@for_both_stores
class AdoptionTests(SequenceTestCase):
    def keep_disk(self, machine):
        steps = self.refusal_of(machine.open).steps
        subprocess.run(shlex.split(steps[-2], comments=True), check=True)

    def assert_keeps_for_30_days(self, machine, files):
        before = self.clock.seconds() + 0.5
        for days in (0, 0, 29):
            self.clock.advance(days * DAY)
            machine.back_up({"y": os.urandom(8)})
        self.assert_restores(files, before)

    def test_keeping_a_disk_stops_the_other_copy_and_keeps_its_state_for_30_days(self):
        snapshot = self.outdated_copy(keep=0)
        self.keep_disk(snapshot)
        self.assert_keeps_for_30_days(snapshot, {"x": b"newer"})
        self.refusal_of(self.a.open)

    def test_the_state_is_also_kept_after_a_crash_and_with_a_clock_that_is_behind(self):
        snapshot = self.outdated_copy(keep=0)
        self.keep_disk(snapshot)
        self.clock_error = -DAY
        snapshot.open()
        self.clock_error = 0
        snapshot.restart()
        self.assert_keeps_for_30_days(snapshot, {"x": b"newer"})

    def test_a_disk_that_is_kept_may_lack_a_vnodes_folder(self):
        snapshot = self.copy_of(self.a)
        self.a.back_up({"x": b"later"}, vnode=2)
        self.keep_disk(snapshot)
        self.assertEqual(snapshot.stage(vnode=2).stale, "")

    def test_an_unchanged_vnode_publishes_once_after_an_adoption(self):
        number_file(self.a).unlink()
        self.a.open()
        self.assertEqual([self.a.back_up().is_new for _ in range(2)], [True, False])

    def test_a_refusal_lasts_until_the_next_round_although_its_file_is_deleted(self):
        self.copy_of(self.a).back_up({"x": b"other"})
        self.assertRaises(CopiedDisk, self.a.ask, StoreProgress({}))
        number_file(self.a).unlink()
        self.a.stage()
        self.assertRaises(BackupError, self.a.publish)
        self.assertEqual(list(self.a.root.glob("backup-sequence-*")), [])

    def test_a_snapshot_from_before_the_number_is_a_notice_for_a_week(self):
        snapshot = self.outdated_copy()
        number_file(snapshot).unlink()
        snapshot.back_up()
        snapshot.restart()
        snapshot.open()
        self.assertIn("has found no sequence number", self.notice_of(snapshot))
        self.clock.advance(7 * DAY)
        self.assertEqual(self.notice_of(snapshot), "")

    def test_restored_files_cause_no_notice(self):
        restored = self.new_disk()
        self.reader().write_record(str(restored.root), [1])
        restored.back_up({"x": b"old"})
        self.assertEqual(self.notice_of(restored), "")

    def test_an_upgrade_keeps_the_state_of_the_earlier_release_without_a_notice(self):
        self.rewrite_manifest(adopted_at=0)
        self.put_record(replace(self.record(), sequence=0))
        upgraded = self.copy_of(self.a, keep=0)
        number_file(upgraded).unlink()
        (upgraded.folder / "x").unlink()
        upgraded.back_up()
        self.assertEqual(self.notice_of(upgraded), "")
        self.assertEqual(self.reader().choose(1)[1].losses, [])
        self.clock.advance(-1)
        self.assert_keeps_for_30_days(upgraded, {"x": b"old"})


@for_both_stores
class NoFalseAlarmTests(SequenceTestCase):
    def assert_works(self, machine):
        data = os.urandom(8)
        machine.open()
        machine.back_up({"x": data})
        self.assertEqual(self.notice_of(machine), "")
        self.assert_restores({"x": data})

    def test_a_moved_disk_continues(self):
        self.assert_works(self.copy_of(self.a))

    def test_an_earlier_record_in_the_backup_is_no_error(self):
        earlier = self.record()
        self.a.back_up()
        for record in (earlier, replace(earlier, sequence=0)):
            self.put_record(record)
            self.a.restart()
            self.assert_works(self.a)

    def test_a_lost_machines_late_writes_do_not_stop_its_successor(self):
        earlier = self.record()
        self.patch(identity.secrets, "randbelow", lambda limit: limit - 1)
        for _ in range(5):
            self.a.back_up()
        latest = self.record()
        self.put_record(earlier)
        self.clock_error = -DAY
        self.check_successor_outruns(latest)

    def test_a_successor_that_starts_on_an_older_copy_can_change_to_the_newer_one(self):
        for _ in range(5):
            self.a.back_up()
        latest = self.record()
        self.put_record(replace(latest, sequence=0))
        self.patch(identity.secrets, "randbelow", lambda limit: 0)
        self.check_successor_outruns(latest)

    def check_successor_outruns(self, record):
        successor = self.new_disk()
        successor.owner = successor.owner._replace(token=9)
        successor.open()
        self.put_record(record)
        self.assert_works(successor)

    def test_a_clock_in_the_far_future_leaves_a_number_that_can_be_reported(self):
        self.clock_error = 1000 * 365 * DAY
        self.b.open()
        report = BackupReport(10, 0, 0, True, sequence=self.b.ask(StoreProgress({})).sequence)
        self.assertEqual(BackupReport.decode(report.encode()), report)

    def test_a_root_that_is_passed_on_to_another_worker_starts_its_own_numbers(self):
        self.clock.advance(HOUR)
        self.b.open()
        heir = self.copy_of(self.a)
        heir.owner = self.b.owner
        heir.opening = self.b.opening
        self.assert_works(heir)

    def test_the_mount_point_of_a_lost_root_gets_no_number(self):
        unmounted = self.a.root.rename(self.base / "unmounted")
        self.a.root.mkdir()
        self.a.open()
        self.a.ask(StoreProgress({}))
        self.a.root.rmdir()
        unmounted.rename(self.a.root)
        self.assert_works(self.a)

    def test_a_kill_or_a_power_cut_at_each_step_is_harmless(self):
        steps = [
            (durable_files, "write_new_file"),
            (durable_files, "sync"),
            (os, "replace"),
            (durable_files, "sync_directory"),
            (BackupFolder, "add_progress"),
        ]
        for (owner, name), loses_power in itertools.product(steps, (False, True)):
            durable = number_file(self.a).read_bytes()
            patch = self.patch(owner, name, kill)
            self.assertRaises(Killed, self.a.ask, StoreProgress({}))
            patch.restore()
            if loses_power and name != "add_progress":
                number_file(self.a).write_bytes(durable)
            self.a.restart()
            self.assert_works(self.a)

    def test_a_number_whose_sync_has_not_succeeded_never_reaches_the_backup(self):
        before = self.record().sequence
        self.patch(durable_files, "sync_directory", failing(errno.EIO))
        for _ in range(2):
            self.a.ask(StoreProgress({}))
            self.assertEqual(self.record().sequence, before)

    def test_a_previous_childs_last_write_is_no_other_copy(self):
        previous = self.a.copier
        self.a.restart()
        self.a.open()
        previous.answer(StoreProgress({}))
        fill(self.a.folder, {"x": b"newer"})
        self.a.stage()
        self.a.publish()
        self.assert_works(self.a)


class FaultTests(SequenceTestCase):
    def assert_backs_up_with_notice(self, text):
        self.a.open()
        self.a.back_up({"x": b"newer"})
        self.assert_restores({"x": b"newer"})
        notice = self.notice_of(self.a)
        self.assertIn(text, notice)
        self.assertIn(number_file(self.a).name, notice)

    def test_a_full_disk_repeats_the_last_number_until_it_has_room(self):
        before = self.record().sequence
        full = self.patch(identity, "replace_file", NO_SPACE)
        self.assert_backs_up_with_notice("No space left on device")
        self.assertEqual(self.record().sequence, before)
        full.restore()
        self.assertEqual(self.notice_of(self.a), "")
        self.assertGreater(self.record().sequence, before)

    def test_a_snapshot_on_a_read_only_disk_is_refused(self):
        snapshot = self.outdated_copy()
        self.patch(identity, "replace_file", failing(errno.EROFS))
        self.refusal_of(snapshot.open)

    def test_a_root_that_cannot_get_its_first_number_is_backed_up(self):
        def fill_the_root(path, content, replace_file=identity.replace_file):
            (NO_SPACE if path.startswith(str(self.b.root)) else replace_file)(path, content)

        self.patch(identity, "replace_file", fill_the_root)
        self.b.back_up({"x": b"newer"})
        self.assert_restores({"x": b"newer"})
        self.assertIn("No space left", self.notice_of(self.b))

    def test_a_damaged_file_is_replaced(self):
        path = number_file(self.a)
        path.write_bytes(path.read_bytes().replace(b'"number":', b'"number":1'))
        self.assert_backs_up_with_notice("damaged")

    def test_a_file_that_cannot_be_read_is_named_and_stays(self):
        path = number_file(self.a)
        path.unlink()
        path.mkdir()
        self.a.restart()
        self.assert_backs_up_with_notice("Is a directory")

    def test_a_refusal_outlasts_a_failure_to_read_it(self):
        snapshot = self.outdated_copy()
        self.refusal_of(snapshot.open)
        self.fail_reading_numbers()
        self.assertRaises(CopiedDisk, snapshot.open)

    def test_a_refusal_does_not_apply_to_a_new_backup_whose_number_cannot_be_read(self):
        snapshot = self.outdated_copy()
        self.refusal_of(snapshot.open)
        self.empty(self.backup)
        (snapshot.directory / "backup.json").unlink()
        self.fail_reading_numbers()
        snapshot.back_up()
        self.assert_restores({"x": b"old"})

    def fail_reading_numbers(self):
        read = Path.read_bytes
        fail = failing(errno.EIO)
        self.patch(Path, "read_bytes", lambda it: fail() if is_sequence_name(it.name) else read(it))

    def test_a_previous_child_that_hangs_with_the_lock_keeps_the_number(self):
        before = number_file(self.a).read_bytes()
        with (self.a.root / RECORD_NAME).open("r+b") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            self.assert_backs_up_with_notice("cannot update")
        self.assertEqual(number_file(self.a).read_bytes(), before)

    def test_a_number_is_not_lowered_by_a_child_that_was_paused_before_storing_it(self):
        previous = self.a.copier
        self.a.restart()
        self.a.open()
        newest = []

        def overtake():
            for _ in range(3):
                self.a.back_up()
            newest.append(number_file(self.a).read_bytes())

        self.after_first(identity, "_step", overtake)
        previous.answer(StoreProgress({}))
        self.assertEqual([number_file(self.a).read_bytes()], newest)

    def test_a_full_backup_is_pruned_although_a_new_child_cannot_write_its_record(self):
        self.a.back_up({"x": b"newer"})
        self.a.keep = 0
        self.a.restart()
        self.patch(BackupFolder, "add_progress", NO_SPACE)
        self.assertRaises(BackupError, self.a.back_up)
        self.assertEqual(self.manifests(), [2])


class RestoreTests(SequenceTestCase):
    def test_a_restore_accepts_a_root_with_only_a_number_and_deletes_that(self):
        self.b.open()
        self.b.folder.rmdir()
        with filling(self.b.root) as staged:
            self.reader().restore(1, staged)
        self.assertEqual(sorted(os.listdir(self.b.root)), ["1", RECORD_NAME])
