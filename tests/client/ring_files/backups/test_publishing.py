"""Only the latest owner's manifest counts, and pruning keeps what restores need."""

import errno
import os
import sys

from tests.client.ring_files.backups.both_stores import folder_only, for_both_stores
from tests.client.ring_files.backups.support import (
    DAY,
    HOUR,
    NO_SPACE,
    BackupTestCase,
    Machine,
    failing,
)
from tests.client.ring_files.folders.support import content, fill
from tests.selection import slow
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.child_process import pruning
from uring.client.ring_files.backups.child_process.capture import Capture
from uring.client.ring_files.backups.child_process.pruning import BackupClock
from uring.client.ring_files.backups.shared import stores as folder_store
from uring.client.ring_files.backups.shared.format import VnodeFolder
from uring.client.ring_files.backups.shared.stores import FolderStaging

OVERTAKEN = "another process has changed its backup"


@for_both_stores
class CompetitionTests(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.keep_no_recent_states()
        self.a.back_up({"x": b"first"})

    def take_over_twice(self):
        """Publish the manifests 2 and 3, and prune 2."""
        self.b.back_up({"x": b"second"})
        self.b.back_up({"x": b"the third"})

    def test_a_paused_owner_cannot_publish_after_its_successor(self):
        fill(self.a.folder, {"x": b"stale!"})
        self.a.stage()
        self.patch(pruning.Pruner, "prune", lambda *arguments: 0)
        self.b.back_up({"x": b"first"})
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)
        self.assert_restores({"x": b"first"})

    @folder_only
    def test_a_paused_owner_cannot_publish_under_a_pruned_number(self):
        (self.a.folder / "x").unlink()
        self.a.stage()
        self.take_over_twice()
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)
        self.assertEqual(self.manifests(), [1, 3])

    @folder_only
    def test_a_slow_owner_cannot_stage_under_a_pruned_number(self):
        (self.a.folder / "x").unlink()
        self.after_first(Capture, "run", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.stage)
        self.assertEqual(list(self.backup.glob("1/*.tmp")), [])

    @folder_only
    def test_an_unchanged_pass_does_not_count_if_its_manifest_is_not_the_highest(self):
        self.after_first(Capture, "run", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.stage)

    @folder_only
    def test_a_published_pass_does_not_count_if_its_manifest_is_not_the_highest(self):
        fill(self.a.folder, {"x": b"stale!"})
        self.a.stage()
        self.after_first(os, "link", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)

    def test_the_highest_number_wins_over_a_higher_token_and_a_later_clock(self):
        self.b.owner = self.b.owner._replace(token=0)
        self.clock.rightNow -= 10
        self.b.back_up({"x": b"second"})
        self.assert_restores({"x": b"second"})
        self.assertEqual(self.choice.complete_at, self.b.began)

    @folder_only
    def test_what_is_staged_but_not_published_is_deleted(self):
        before = content(self.backup)
        fill(self.a.folder, {"x": b"second"})
        self.a.stage()
        self.a.open()
        self.assertEqual(content(self.backup), before)

    @folder_only
    def test_a_full_backup_stays_as_it_was(self):
        before = content(self.backup)
        self.patch(folder_store, "sync", NO_SPACE)
        error = self.assert_fails(BackupError, "No space left", self.a.back_up, {"x": b"second"})
        self.assertIn("lower backup_keep", str(error))
        self.assertEqual(content(self.backup), before)

    @folder_only
    def test_chunks_and_their_names_are_synced_before_the_manifest_appears(self):
        steps = []
        self.patch(folder_store, "sync", lambda descriptor: steps.append("file"))
        self.patch(
            folder_store, "sync_directory", lambda path: steps.append(os.path.basename(path))
        )
        self.after_each(os, "link", lambda: steps.append("link"))
        self.patch(pruning.Pruner, "prune", lambda pruner: None)
        fill(self.a.root, {"2/x": b"new"})
        self.a.stage(vnode=2)
        self.a.publish()
        self.assertEqual(steps, ["backup", "file", "file", "2", "link", "2"])

    def test_a_damaged_newest_manifest_is_replaced_with_a_warning(self):
        (self.backup / "1/1.json").write_text("{")
        self.a.back_up()
        self.assertIn("1.json is damaged", self.a.warning)
        self.assert_restores({"x": b"first"})
        self.a.back_up()
        self.assertEqual(self.a.warning, "")


@for_both_stores
class PruningTests(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.keep_no_recent_states()

    def test_only_the_newest_state_of_an_hour_stays(self):
        for text in (b"1", b"22", b"333"):
            self.a.back_up({"x": text})
        self.assertEqual((self.manifests(), len(self.chunks())), ([3], 1))

    def test_an_idle_state_stays_for_backup_keep_after_it_was_replaced(self):
        self.a.back_up({"x": b"1"})
        self.clock.advance(5 * DAY)
        before = self.clock.seconds()
        self.a.back_up({"x": b"22"})
        self.clock.advance(DAY - 5)
        self.a.back_up()
        self.assert_restores({"x": b"1"}, before)
        self.clock.advance(5)
        self.a.back_up()
        self.assertEqual((self.manifests(), len(self.chunks())), ([2], 1))

    def test_the_fullest_state_of_an_hour_outlasts_a_gradual_deletion(self):
        files = {name: name.encode() for name in "abcd"}
        self.a.back_up(files)
        before = self.clock.seconds() + 1
        for name in files:
            (self.a.folder / name).unlink()
            self.a.back_up()
        self.assertEqual(self.manifests(), [1, 5])
        self.assert_restores(files, before)
        self.clock.advance(DAY)
        self.a.back_up()
        self.assertEqual((self.manifests(), self.chunks()), ([5], []))

    def test_the_last_state_before_a_restart_stays(self):
        self.a.back_up({"x": b"1"})
        self.a.owner = self.a.owner._replace(lease=2)
        self.a.back_up({"x": b"22"})
        self.assertEqual(self.manifests(), [1, 2])

    @slow
    def test_a_tenures_last_state_stays_for_30_days_while_its_successors_expire(self):
        self.a.back_up({"x": b"1"})
        for day in range(30):
            self.b.back_up({"y": bytes(day)})
            self.assertEqual(self.manifests()[0], 1)
            self.clock.advance(DAY)
        self.b.back_up()
        self.assertNotIn(1, self.manifests())

    def test_a_longer_backup_keep_also_applies_to_a_tenures_last_state(self):
        patient = Machine(self, "c", token=3, keep=40 * DAY)
        self.a.back_up({"x": b"1"})
        patient.back_up()
        self.clock.advance(39 * DAY)
        patient.back_up({"y": b"2"})
        self.assertEqual(self.manifests()[0], 1)

    @folder_only
    def test_the_files_of_a_pass_in_progress_are_spared(self):
        self.a.back_up({"x": b"1"})
        fill(self.b.folder, {"x": b"22"})
        self.b.stage()

        def prune():
            pruning.Pruner(self.reader().backup.vnode(1), 0, BackupClock([])).prune()

        prune()
        self.after_first(os, "rename", prune)
        self.b.publish()
        self.assert_restores({"x": b"22"})

    def test_deleted_manifests_are_synced_before_their_chunks_are_deleted(self):
        self.a.back_up({"x": b"1"})
        seen = []
        self.patch(
            VnodeFolder, "sync", lambda _: seen.append((self.manifests(), len(self.chunks())))
        )
        self.a.back_up({"x": b"22"})
        self.assertEqual(seen, [([1, 2], 2), ([2], 2)])

    def test_a_damaged_manifest_keeps_its_chunks(self):
        self.a.back_up({"x": b"1"})
        (self.backup / "1/1.json").write_text("{")
        self.a.back_up({"x": b"22"})
        self.assertEqual((self.manifests(), len(self.chunks())), ([1, 2], 2))

    @folder_only
    def test_a_full_backup_is_still_pruned(self):
        self.a.back_up({"x": b"1"})
        self.clock.advance(HOUR)
        self.a.back_up({"x": b"22"})
        self.a.keep = 0
        self.a.restart()
        self.patch(FolderStaging, "_write", NO_SPACE)
        self.assertRaises(BackupError, self.a.back_up, {"x": b"333"})
        self.assertEqual(self.manifests(), [2])

    def test_a_failure_is_a_warning_and_does_not_stop_the_backup(self):
        self.patch(pruning.Pruner, "prune", failing(errno.EIO))
        self.a.back_up({"x": b"1"})
        self.assertIn("cannot be deleted", self.a.warning)
        self.assert_restores({"x": b"1"})


class KilledPassTests(BackupTestCase):
    """The backup's disk has room for three chunks or staged files."""

    def setUp(self):
        super().setUp()
        write = FolderStaging._write

        def write_if_it_fits(self_, data):
            if len(list(self.backup.glob("1/*-*"))) >= 3:
                raise BackupError("No space left")
            return write(self_, data)

        self.patch(FolderStaging, "_write", write_if_it_fits)
        self.a.back_up({"x": b"1"})
        self.a.back_up()
        self.complete_at = self.a.began
        fill(self.a.folder, {"x": b"22"})
        self.a.stage()

    def kill_while_publishing(self):
        self.after_first(os, "rename", sys.exit)
        self.assertRaises(SystemExit, self.a.copier._staged.publish)
        self.a.restart()

    def test_its_staged_files_and_copies_do_not_block_the_next_pass(self):
        fill(self.a.directory, {"backup-scratch/copy": b"22"})
        self.a.restart()
        self.a.open()
        self.assertEqual(os.listdir(self.a.directory), ["backup.json"])
        self.a.back_up({"x": b"333"})
        self.assert_restores({"x": b"333"})

    def test_its_finished_chunks_are_reused(self):
        self.kill_while_publishing()
        self.a.back_up()
        self.assert_restores({"x": b"22"})

    def test_its_outdated_chunks_block_only_one_pass(self):
        self.kill_while_publishing()
        self.assertRaises(BackupError, self.a.back_up, {"x": b"333"})
        self.assert_restores({"x": b"1"})
        self.assertEqual(self.choice.complete_at, self.complete_at)
        self.a.back_up()
        self.assert_restores({"x": b"333"})


@for_both_stores
class RecentStateTests(BackupTestCase):
    def change(self, count, seconds):
        for _ in range(count):
            self.clock.advance(seconds - 1)
            self.a.back_up({"x": os.urandom(8)})

    def test_the_newest_five_states_stay_for_backup_keep(self):
        self.change(8, seconds=1)
        self.clock.advance(DAY - 10)
        self.a.back_up()
        self.assertEqual(self.manifests(), [4, 5, 6, 7, 8])
        self.clock.advance(10)
        self.a.back_up()
        self.assertEqual((self.manifests(), len(self.chunks())), ([8], 1))

    def test_the_last_complete_state_outlasts_the_incomplete_ones_after_it(self):
        self.change(2, seconds=1)
        for number in range(7):
            self.a.back_up({str(number): b"1"}, mapped=["x"])
        self.assertEqual(self.manifests(), [2, 5, 6, 7, 8, 9])

    def test_each_minutes_last_state_stays_for_ten_minutes(self):
        self.change(27, seconds=30)
        self.assertEqual(self.manifests(), [*range(7, 23, 2), 23, 24, 25, 26, 27])

    def test_the_last_state_of_each_ten_minutes_stays_for_an_hour(self):
        self.change(27, seconds=300)
        self.assertEqual(self.manifests(), [11, 15, 17, 19, 21, 23, 24, 25, 26, 27])
        self.assertEqual((self.reader().check(1)[1], len(self.chunks())), ([], 10))

    def test_a_shorter_backup_keep_limits_them_all(self):
        self.a.keep = 0
        self.a.restart()
        self.change(3, seconds=600)
        self.assertEqual(self.manifests(), [3])

    def test_a_clock_that_jumps_ahead_expires_nothing_even_after_a_restart_or_a_move(self):
        self.change(8, seconds=60)
        self.clock_error = 400 * DAY
        self.change(1, seconds=1)
        self.a.restart()
        self.change(1, seconds=1)
        self.b.back_up()
        self.assertEqual(self.manifests(), list(range(1, 12)))

    def test_states_from_a_wrong_clock_expire_on_time_once_it_is_right(self):
        self.change(1, seconds=1)
        for self.clock_error in (400 * DAY, -400 * DAY, 0):
            self.change(2, seconds=HOUR)
        self.assertEqual(len(self.manifests()), 7)
        self.change(1, seconds=DAY)
        self.assertEqual(self.manifests(), [7, 8])

    def test_lost_progress_files_expire_nothing_after_a_long_downtime(self):
        self.change(1, seconds=1)
        self.clock.advance(9 * DAY)
        self.a.restart()
        self.change(2, seconds=1)
        next(self.backup.glob("worker-*")).unlink()
        self.a.restart()
        self.a.back_up()
        self.assertEqual(self.manifests(), [1, 2, 3])

    @slow
    @folder_only
    def test_a_pass_reads_few_of_a_days_manifests(self):
        self.change(26, seconds=HOUR)
        reads = []
        self.after_each(VnodeFolder, "read_manifest", lambda: reads.append(None))
        self.change(1, seconds=HOUR)
        self.assertLessEqual(len(reads), 4)

    def test_a_reused_number_does_not_inherit_the_age_of_its_deleted_manifest(self):
        self.change(2, seconds=1)
        self.clock.advance(DAY - 5)
        (self.backup / "1/2.json").unlink()
        self.change(2, seconds=3)
        self.assertEqual(self.manifests(), [1, 2, 3])


@for_both_stores
class TimeTests(BackupTestCase):
    def test_an_unchanged_pass_advances_the_time(self):
        self.a.back_up({"x": b"1"})
        self.a.back_up()
        self.assertEqual(self.b.open(unknown=[1, 2]).complete_at, {1: self.a.began})

    def test_a_new_owners_incomplete_pass_keeps_the_previous_owners_time(self):
        self.a.back_up({"x": b"1"})
        self.a.back_up()
        self.a.back_up(vnode=2)
        self.b.back_up({"x": b"22"}, mapped=["x"])
        self.assert_restores({"x": b"1"})
        self.assertEqual(self.choice.complete_at, self.a.began - 1)

    def test_an_earlier_state_does_not_get_a_later_passes_time(self):
        self.a.back_up({"x": b"1"})
        self.b.back_up({"x": b"22"})
        self.assert_restores({"x": b"1"}, before=self.b.began)
        self.assertEqual(self.choice.complete_at, self.a.began)
