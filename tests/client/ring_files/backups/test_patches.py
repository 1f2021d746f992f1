"""Scattered writes are stored as patches, and each state is still exactly the database."""

import os
import shutil
from pathlib import Path
from random import Random
from tempfile import mkdtemp

from tests.client.ring_files.backups.both_stores import for_both_stores
from tests.client.ring_files.backups.mirror_support import CHUNK, FILL, PAGE, RESTART, ROWS, update
from tests.client.ring_files.backups.patch_support import SCATTER, SCATTERED, PatchTestCase
from tests.client.ring_files.backups.support import DAY, HOUR, RING
from tests.selection import property_test, slow
from tests.support.properties import examples
from uring.client.ring_files.backups.child_process import patching, sqlite_mirrors, written_blocks
from uring.client.ring_files.backups.child_process.sqlite_mirrors import COMPARISON_SECONDS
from uring.client.ring_files.backups.shared.patches import read_patch
from uring.client.ring_files.backups.shared.restoring import Reader


class WritingTests(PatchTestCase):
    def test_scattered_writes_cost_one_patch_and_two_chunks(self):
        self.assertEqual(self.new_objects(), (2, 1))
        (patch,) = self.entry().patches
        blocks = dict(read_patch((self.backup / "1" / patch.name).read_bytes()))
        self.assertEqual(list(blocks), [(row + 1) * PAGE for row in SCATTERED])
        self.assert_is_current()

    def test_more_blocks_than_a_patch_holds_renew_more_chunks(self):
        self.patch(patching, "BLOCKS_PER_PATCH", 5)
        self.back_up(SCATTER)
        self.assertEqual(self.new_objects(), (4, 2))
        self.assert_is_current()

    @slow
    def test_under_steady_writes_no_pass_is_large_and_old_patches_are_dropped(self):
        for _ in range(12):
            self.back_up(f"{RESTART}; {SCATTER}")
            self.assertEqual(self.new_objects(), (2, 1))
            self.assertLessEqual(len(self.entry().patches), 5)
            self.assert_is_current()

    def test_writes_within_two_chunks_need_no_patch(self):
        self.a.restart()
        self.back_up()
        self.back_up(f"{update(10)}; {update(20)}")
        self.assertEqual((self.new_objects(), self.entry().digest), ((2, 0), ""))

    def test_a_comparison_that_changes_nothing_needs_no_patch(self):
        self.a.restart()
        self.back_up(SCATTER)
        self.clock.advance(COMPARISON_SECONDS)
        self.back_up(update(10))
        self.assertEqual(self.new_objects(), (1, 0))

    def test_an_unpublished_pass_is_part_of_the_next_patch(self):
        self.application.run(update(10))
        self.a.stage()
        self.back_up(update(20))
        self.assertEqual(self.new_objects(), (2, 1))
        self.assert_is_current()

    def test_a_patch_with_an_earlier_ones_content_has_its_own_age(self):
        self.patch(patching, "CHUNKS_PER_PATCH", 0)
        for text in (7, 8, 7):
            self.back_up(f"UPDATE notes SET text = {text} WHERE rowid = 10")
        *_, first, _, last = self.entry().patches
        self.assertEqual((last.digest, last.number), (first.digest, first.number + 2))

    def test_a_patch_that_two_databases_share_is_staged_once(self):
        writer = self.a.copier._vnodes[1].begin_manifest()
        self.assertEqual(writer.store_patch(b"same"), writer.store_patch(b"same"))
        self.assertEqual(len(list(self.backup.glob("1/*.tmp"))), 1)

    @slow
    def test_a_file_that_shrinks_and_grows_with_zeros_loses_its_old_end(self):
        self.patch(patching, "CHUNKS_PER_PATCH", 0)
        self.application.run("CLOSE")
        size = self.path.stat().st_size
        with self.path.open("ab") as file:
            file.write(b"x" * (3 * CHUNK + 100))
        for length in (size + 3 * CHUNK + 100, size + 50, size + 3 * CHUNK):
            os.truncate(self.path, length)
            self.a.back_up()
            self.assertNotEqual(self.entry().patches, [])
            self.assert_is_current()
            self.assertEqual(self.reader().check(1)[1], [])


class FallbackTests(PatchTestCase):
    """Without a known previous state, a pass stores all outdated chunks."""

    def assert_leaves_no_patch(self, statements=SCATTER):
        self.back_up(statements)
        self.assertEqual((self.entry().patches, self.entry().digest), ([], ""))
        self.assert_is_current()

    def test_a_new_child_leaves_no_patch(self):
        self.a.restart()
        self.assert_leaves_no_patch()

    def test_a_new_child_leaves_no_patch_in_an_idle_database(self):
        self.a.restart()
        self.assert_leaves_no_patch("SELECT 1")

    def test_a_state_of_another_worker_is_not_patched(self):
        self.application.run("CLOSE")
        self.b.back_up({"db": self.path.read_bytes().replace(b"notes", b"NOTES")})
        self.assert_leaves_no_patch()

    def test_more_written_blocks_than_are_remembered_leave_no_patch(self):
        self.patch(written_blocks, "BLOCKS_MAX", len(SCATTERED) - 1)
        self.assert_leaves_no_patch()
        self.back_up("; ".join(map(update, SCATTERED[:4])))
        self.assertEqual(self.new_objects(), (2, 1))
        self.assert_is_current()

    @slow
    def test_an_entry_never_has_more_patches_than_chunks(self):
        self.patch(patching, "CHUNKS_PER_PATCH", 0)
        counts = []
        for _ in range(12):
            self.back_up(update(10))
            counts.append(len(self.entry().patches))
        self.assertEqual(counts, [*range(2, 12), 0, 1])

    @slow
    def test_a_journals_rollback_leaves_no_patch(self):
        self.back_up("PRAGMA journal_mode = delete")
        self.application.run(f"BEGIN; {SCATTER}")
        journal = bytearray(Path(f"{self.path}-journal").read_bytes())
        self.back_up("COMMIT")
        # As if the writer was killed just before it deleted its journal.
        journal[:12] = bytes.fromhex("d9d505f920a163d7ffffffff")
        Path(f"{self.path}-journal").write_bytes(journal)
        os.utime(self.path)
        self.a.back_up()
        self.assertEqual(self.entry().patches, [])
        self.assert_backs_up(SCATTER, [1, *SCATTERED])

    def test_a_missed_write_is_noticed_and_repaired_within_ten_minutes(self):
        def read_changes(log, start, original=sqlite_mirrors.read_changes):
            return original(log, start)._replace(ranges=set())

        patch = self.patch(sqlite_mirrors, "read_changes", read_changes)
        self.patch(patching, "IDLE_CHUNKS", 0)
        self.back_up(update(10))
        patch.restore()
        self.clock.advance(COMPARISON_SECONDS)
        self.assert_leaves_no_patch(f"{RESTART}; {update(20)}")

    def test_the_audit_of_a_correct_digest_keeps_the_patches(self):
        self.clock.advance(COMPARISON_SECONDS)
        self.back_up(SCATTER)
        self.assertEqual((self.new_objects(), self.entry().checked_at), ((2, 1), None))


class PauseTests(PatchTestCase):
    def setUp(self):
        super().setUp()
        self.patch(sqlite_mirrors, "RENEWAL_DELAY_SECONDS", HOUR)

    def test_a_pause_between_writes_stores_nothing(self):
        self.assertFalse(self.back_up().is_new)
        self.back_up(SCATTER)
        self.assertEqual(self.new_objects(), (2, 1))
        self.assert_is_current()

    def test_a_new_child_removes_the_patches_even_in_a_pause(self):
        self.a.restart()
        self.back_up()
        self.assertEqual(self.entry().patches, [])


class IdleTests(PatchTestCase):
    def test_each_pass_renews_a_few_chunks_without_reading_the_database(self):
        before = self.assert_is_current()
        for count in (3, 3, 1):
            self.back_up()
            self.assertEqual((self.new_objects(), "compare" in self.work), ((count, 0), False))
            self.assertEqual(self.assert_is_current(), before)
        self.assertEqual((self.entry().patches, self.back_up().is_new), ([], False))

    def test_a_closed_database_is_not_compared_again(self):
        self.back_up(f"{SCATTER}; CLOSE")
        self.a.back_up()
        self.assertEqual((self.new_objects(), self.work.count("compare")), ((3, 0), 1))
        self.assertIsNone(self.entry().checked_at)

    def test_a_renewal_does_not_count_as_a_check(self):
        checked_at = self.entry().checked_at
        self.back_up()
        self.assertEqual((self.entry().checked_at, bool(checked_at)), (checked_at, True))

    def test_a_mirror_that_an_unpublished_pass_has_changed_is_compared_first(self):
        self.back_up(f"{SCATTER}; CLOSE")
        (mirror,) = self.a.copier._mirrors._mirrors.values()
        (other := self.base / "other").write_bytes(bytes(mirror.size))
        with other.open("rb", buffering=0) as file:
            mirror.compare(file, lambda: None)
        self.a.back_up()
        self.assert_is_current()

    def test_the_mirror_stays_beyond_its_hour_until_no_patch_is_left(self):
        for path in (self.path, self.log):
            os.utime(path, (path.stat().st_mtime - HOUR,) * 2)
        while self.entry().patches:
            self.back_up()
            self.assertEqual(len(self.mirrors()), 1)
        self.back_up()
        self.assertEqual(self.mirrors(), [])

    def test_renewals_do_not_displace_the_state_before_the_last_change(self):
        self.patch(patching, "IDLE_CHUNKS", 1)
        before = self.manifest().number
        self.back_up(SCATTER)
        while self.back_up().is_new:
            pass
        self.clock.advance(DAY / 2)
        self.back_up()
        self.assertGreater(self.manifests()[-1], before + 6)
        self.assertIn(before, self.manifests())

    def test_a_pass_that_also_changes_another_file_is_no_renewal(self):
        self.a.back_up({"x": b"1"})
        self.assertFalse(self.manifest().is_renewal)


@for_both_stores
class RandomHistoryTests(PatchTestCase):
    def change_rows(self, chance):
        rows = chance.sample(range(1, 2 * ROWS), chance.choice([1, 8, 20]))
        self.application.run("; ".join(map(update, rows)))

    def resize_file(self, chance):
        """SQLite ignores what follows its pages, as after ``SQLITE_FCNTL_CHUNK_SIZE``."""
        self.application.run("CLOSE")
        pages = int.from_bytes(self.path.read_bytes()[28:32])
        os.truncate(self.path, pages * PAGE + chance.randrange(4 * CHUNK))
        if chance.random() < 0.5:
            with self.path.open("ab") as file:
                file.write(chance.randbytes(chance.randrange(2 * CHUNK)))

    def take_step(self, chance):
        def run(statements):
            return lambda: self.application.run(statements)

        steps = {
            lambda: self.change_rows(chance): 14,
            lambda: self.resize_file(chance): 4,
            run(FILL.replace(f"LIMIT {ROWS}", "LIMIT 9")): 2,
            run(f"DELETE FROM notes WHERE rowid > {ROWS - 8}; PRAGMA incremental_vacuum"): 2,
            run("PRAGMA auto_vacuum = incremental; VACUUM"): 1,
            run(RESTART): 3,
            run("CLOSE"): 1,
            self.a.stage: 3,
            self.a.restart: 0.5,
            lambda: list(map(os.unlink, self.mirrors())): 0.5,
            lambda: self.clock.advance(COMPARISON_SECONDS): 1,
        }
        chance.choices(list(steps), list(steps.values()))[0]()

    @slow
    @property_test
    def test_each_state_equals_the_database_for_as_long_as_it_is_kept(self):
        self.patch(patching, "CHUNKS_PER_PATCH", 1)
        chance = Random(0)
        states = {}
        patched = 0
        passes = 4 * examples(60 if isinstance(self.backup, Path) else 10)
        for _ in range(passes):
            for _ in range(chance.choice([0, 1, 1, 2, 3])):
                self.take_step(chance)
            self.a.open(owners={1: self.a.owner})
            staged = self.a.back_up()
            self.assertEqual((staged.stale, staged.damage), ("", ""))
            states[staged.number] = self.assert_is_current()
            patched += bool(self.entry().patches)
        self.assertGreater(patched, passes / 3)
        self.assertEqual(self.reader().check(1)[1], [])
        for number in states.keys() & self.manifests():
            root = mkdtemp(dir=self.base)
            Reader(str(self.backup), RING, None, {1: number}).restore(1, root)
            self.assertTrue(Path(root, "1/db").read_bytes() == states[number], number)
            shutil.rmtree(root)
