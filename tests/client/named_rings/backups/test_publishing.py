"""Only the latest owner's manifest counts, and pruning keeps what restores need."""

import errno
import os

from tests.client.named_rings.backups.support import (
    DAY,
    HOUR,
    NO_SPACE,
    BackupTestCase,
    Machine,
    failing,
)
from tests.client.named_rings.folders.support import content, fill
from uring.client.named_rings.backups import copier, draft, pruning
from uring.client.named_rings.backups.capture import Capture
from uring.client.named_rings.backups.draft import Draft
from uring.client.named_rings.errors import BackupError

OVERTAKEN = "another process has changed its backup"


class CompetitionTests(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.a.back_up({"x": b"first"})

    def take_over_twice(self):
        """Publish the manifests 2 and 3, and prune 2."""
        self.b.back_up({"x": b"second"})
        self.b.back_up({"x": b"the third"})

    def test_a_paused_owner_cannot_publish_after_its_successor(self):
        fill(self.a.folder, {"x": b"stale!"})
        self.a.stage()
        self.patch(copier, "prune", lambda *arguments: 0)
        self.b.back_up({"x": b"first"})
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)
        self.assert_restores({"x": b"first"})

    def test_a_paused_owner_cannot_publish_under_a_pruned_number(self):
        (self.a.folder / "x").unlink()
        self.a.stage()
        self.take_over_twice()
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)
        self.assertEqual(self.manifests(), [1, 3])

    def test_a_slow_owner_cannot_stage_under_a_pruned_number(self):
        (self.a.folder / "x").unlink()
        self.after_first(Capture, "run", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.stage)
        self.assertEqual(list(self.backup.glob("1/*.tmp")), [])

    def test_an_unchanged_pass_does_not_count_if_its_manifest_is_not_the_highest(self):
        self.after_first(Capture, "run", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.stage)

    def test_a_published_pass_does_not_count_if_its_manifest_is_not_the_highest(self):
        fill(self.a.folder, {"x": b"stale!"})
        self.a.stage()
        self.after_first(draft.os, "link", self.take_over_twice)
        self.assert_fails(BackupError, OVERTAKEN, self.a.publish)

    def test_the_highest_number_wins_over_a_higher_token_and_a_later_clock(self):
        self.b.owner = self.b.owner._replace(token=0)
        self.clock.rightNow -= 10
        self.b.back_up({"x": b"second"})
        self.assert_restores({"x": b"second"})
        self.assertEqual(self.choice.complete_at, self.b.began)

    def test_what_is_staged_but_not_published_is_deleted(self):
        before = content(self.backup)
        fill(self.a.folder, {"x": b"second"})
        self.a.stage()
        self.a.open()
        self.assertEqual(content(self.backup), before)

    def test_a_full_backup_stays_as_it_was(self):
        before = content(self.backup)
        self.patch(draft, "sync", NO_SPACE)
        error = self.assert_fails(BackupError, "No space left", self.a.back_up, {"x": b"second"})
        self.assertIn("lower backup_keep", str(error))
        self.assertEqual(content(self.backup), before)

    def test_chunks_and_their_names_are_synced_before_the_manifest_appears(self):
        steps = []
        self.patch(draft, "sync", lambda descriptor: steps.append("file"))
        self.patch(draft, "sync_directory", lambda path: steps.append(os.path.basename(path)))
        self.after_each(draft.os, "link", lambda: steps.append("link"))
        self.a.back_up({"x": b"new"}, vnode=2)
        self.assertEqual(steps, ["backup", "file", "file", "2", "link", "2"])

    def test_a_damaged_newest_manifest_is_replaced_with_a_warning(self):
        (self.backup / "1/1.json").write_text("{")
        self.a.back_up()
        self.assertIn("1.json is damaged", self.a.warning)
        self.assert_restores({"x": b"first"})
        self.a.back_up()
        self.assertEqual(self.a.warning, "")


class PruningTests(BackupTestCase):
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

    def test_the_files_of_a_pass_in_progress_are_spared(self):
        self.a.back_up({"x": b"1"})
        fill(self.b.folder, {"x": b"22"})
        self.b.stage()

        def prune():
            pruning.prune(self.reader().backup.vnode(1), 0, self.clock.seconds(), lambda: None)

        prune()
        self.after_first(draft.os, "rename", prune)
        self.b.publish()
        self.assert_restores({"x": b"22"})

    def test_deleted_manifests_are_synced_before_their_chunks_are_deleted(self):
        self.a.back_up({"x": b"1"})
        seen = []
        self.patch(
            pruning, "sync_directory", lambda _: seen.append((self.manifests(), len(self.chunks())))
        )
        self.a.back_up({"x": b"22"})
        self.assertEqual(seen, [([2], 2)])

    def test_a_damaged_manifest_keeps_its_chunks(self):
        self.a.back_up({"x": b"1"})
        (self.backup / "1/1.json").write_text("{")
        self.a.back_up({"x": b"22"})
        self.assertEqual((self.manifests(), len(self.chunks())), ([1, 2], 2))

    def test_a_full_backup_is_still_pruned(self):
        self.a.back_up({"x": b"1"})
        self.clock.advance(HOUR)
        self.a.back_up({"x": b"22"})
        self.a.keep = 0
        self.a.restart()
        self.patch(Draft, "_write", NO_SPACE)
        self.assertRaises(BackupError, self.a.back_up, {"x": b"333"})
        self.assertEqual(self.manifests(), [2])

    def test_a_failure_is_a_warning_and_does_not_stop_the_backup(self):
        self.patch(copier, "prune", failing(errno.EIO))
        self.a.back_up({"x": b"1"})
        self.assertIn("cannot be deleted", self.a.warning)
        self.assert_restores({"x": b"1"})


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
