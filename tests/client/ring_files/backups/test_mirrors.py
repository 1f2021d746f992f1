"""A mirror gives the same backup as a new copy, and whatever happens to it costs only time."""

import errno
import json
import os
import shutil
import sqlite3
import time
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

from click.testing import CliRunner

from tests.client.ring_files.backups.both_stores import for_both_stores
from tests.client.ring_files.backups.mirror_support import (
    CHUNK,
    PAGE,
    RESTART,
    ROWS,
    SPILL,
    MirrorTestCase,
    changed_rows,
    page_of,
    update,
)
from tests.client.ring_files.backups.support import (
    DAY,
    HOUR,
    RING,
    Application,
    failing,
    overwrite,
)
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.client.ring_files.folders.support import fill
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.cli.main import main
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.child_process import (
    scratch,
    sqlite_copies,
    sqlite_mirrors,
)
from uring.client.ring_files.backups.child_process.sqlite_mirrors import COMPARISON_SECONDS, Mirror
from uring.client.ring_files.backups.shared.messages import Identify
from uring.client.ring_files.backups.shared.options import MIRRORS_NAME
from uring.client.ring_files.folders import space
from uring.client.ring_files.folders.space import NoSpace, Reservation


def raise_changed(attempt):
    raise scratch.Changed


@for_both_stores
class ComparisonTests(MirrorTestCase):
    def test_only_the_changed_chunks_and_the_last_one_are_hashed(self):
        self.assert_backs_up(f"{update(20)}; CLOSE", [1, 20])
        self.assertEqual(self.work, ["compare", "check", "hash", "hash"])

    def test_only_the_blocks_that_differ_are_written(self):
        written = []

        def pwrite(descriptor, data, offset, original=os.pwrite):
            written.append((offset, len(data)))
            return original(descriptor, data, offset)

        self.patch(os, "pwrite", pwrite)
        self.assert_backs_up(f"{update(20)}; CLOSE", [1, 20])
        self.assertEqual(written, [(page_of(20), PAGE)])

    def test_the_pages_of_a_new_log_are_hashed_again(self):
        self.assert_backs_up(f"{RESTART}; {update(20)}", [1, 20])

    def test_a_page_that_spans_two_chunks_changes_both(self):
        for module in (sqlite_mirrors, scratch):
            self.patch(module, "CHUNK_BYTES", 1000)
        self.back_up(update(2))
        self.assert_backs_up(update(20), [1, 2, 20])

    def test_a_journals_rollback_forgets_all_digests(self):
        self.back_up("PRAGMA journal_mode = delete")
        self.application.run(f"BEGIN; {update(20)}")
        shutil.copy(f"{self.path}-journal", self.base / "journal")
        self.back_up("COMMIT")
        # As if the writer was killed just before it deleted its journal.
        journal = bytearray((self.base / "journal").read_bytes())
        journal[:12] = bytes.fromhex("d9d505f920a163d7ffffffff")
        Path(f"{self.path}-journal").write_bytes(journal)
        os.utime(self.path)
        self.assert_backs_up("SELECT 1", [1])

    def test_a_file_that_shrinks_and_grows_with_zeros_has_no_outdated_end(self):
        size = self.path.stat().st_size
        self.application.run("CLOSE")
        with self.path.open("ab") as file:
            file.write(b"x" * 3 * CHUNK)
        self.back_up()
        for length in (size, size + 3 * CHUNK):
            os.truncate(self.path, length)
            self.a.stage()  # the backup keeps the chunks of the first state
        self.assert_backs_up("SELECT 1", [1])

    def test_a_last_chunk_that_the_log_has_changed_is_hashed_again(self):
        self.assert_backs_up(update(ROWS), [1, ROWS])

    def test_a_log_that_shrinks_the_file_leaves_no_outdated_end(self):
        self.back_up("CREATE TABLE more AS SELECT * FROM notes")
        self.application.run("DROP TABLE more; VACUUM")
        self.a.stage()
        (mirror,) = self.a.copier._mirrors._mirrors.values()
        self.assertEqual(max(map(sum, mirror.digests)), mirror.size)

    def test_a_file_that_shrinks_during_a_comparison_leaves_zeros_as_in_a_new_copy(self):
        source = self.base / "source"
        source.write_bytes(b"x" * 3 * CHUNK)
        mirror = Mirror(str(self.base / "mirror"))
        with scratch.open_live(str(source)) as file:
            mirror.compare(file, lambda: os.truncate(source, CHUNK + 1))
        self.assertEqual(Path(mirror.path).read_bytes(), b"x" * (CHUNK + 1) + bytes(2 * CHUNK - 1))

    def test_a_chunk_that_the_backup_has_lost_is_stored_again(self):
        for chunk in self.chunks():
            chunk.unlink()
        self.assert_backs_up(update(20), [1, 20])

    def test_the_chunks_of_an_unpublished_pass_are_stored_again(self):
        self.application.run(update(20))
        self.a.stage()
        self.assert_backs_up(update(30), [1, 20, 30])


class RestartTests(MirrorTestCase):
    def test_a_checkpoint_is_compared_but_its_check_waits(self):
        checked_at = self.reader().choose(1)[0].moment
        self.assert_backs_up(f"{update(10)}; {RESTART}; {update(20)}", [1, 10, 20])
        self.assertEqual((self.work[0], "check" in self.work), ("compare", False))
        self.assertEqual(self.reader().choose(1)[0].entries["db"].checked_at, checked_at)

    def test_checkpoints_do_not_postpone_the_check(self):
        overwrite(self.path, page_of(30), b"\xff" * 20)
        for is_due in (False, False, True):
            self.clock.advance(COMPARISON_SECONDS / 3)
            self.assertEqual(bool(self.back_up(f"{RESTART}; {update(20)}").damage), is_due)

    def test_a_new_log_is_checked_immediately(self):
        self.back_up(f"CLOSE; {update(20)}")
        self.assertIn("check", self.work)

    def test_a_lost_header_is_noticed_immediately(self):
        self.application.run(f"{RESTART}; {update(20)}")
        overwrite(self.path, 0, b"no header")
        self.assertIn("lost its header", self.a.back_up().damage)


class LogTests(MirrorTestCase):
    def test_a_grown_log_is_applied_without_reading_or_checking_the_database(self):
        self.back_up(f"{update(10)}; {update(30)}")
        self.assert_backs_up(update(20), [1, 10, 20, 30])
        self.assertEqual(self.work, ["hash", "hash"])

    def test_frames_that_are_committed_after_a_pass_are_in_the_next(self):
        self.assert_backs_up(SPILL, [1])
        self.assert_backs_up("COMMIT", list(range(1, ROWS + 1)))
        self.assertNotIn("compare", self.work)

    def test_frames_that_are_rolled_back_are_in_no_pass(self):
        self.back_up(SPILL)
        self.assert_backs_up(f"ROLLBACK; {update(20)}", [1, 20])

    def test_a_changed_file_is_compared_immediately(self):
        overwrite(self.path, page_of(30), b"\xff" * 20)
        self.assertIn("db is damaged", self.back_up(update(20)).damage)

    def test_a_file_that_was_replaced_beside_its_log_is_compared(self):
        other = self.base / "other"
        shutil.copy2(self.path, other)
        with closing(sqlite3.connect(other)) as db, db:
            db.execute(update(30))
        other.replace(self.path)
        self.assert_backs_up("SELECT 1", [1, 30])

    def test_the_commits_of_a_log_that_was_lost_leave_the_backup_too(self):
        self.application.kill()
        self.log.unlink()
        self.application = Application(self, self.path)
        self.assert_backs_up(update(20), [20])

    @slow
    def test_an_unchanged_file_without_its_log_is_compared_with_the_same_mirror(self):
        before = self.mirrors()
        for has_journal in (False, True):
            self.back_up(update(20))
            self.application.kill()
            self.log.unlink()
            if has_journal:
                Path(f"{self.path}-journal").write_bytes(b"junk")
            self.a.back_up()
            self.assertEqual((changed_rows(self.restored() / "db"), self.mirrors()), ([], before))
            self.application = Application(self, self.path)

    def test_a_log_that_was_damaged_after_it_was_applied_gives_no_mixed_state(self):
        self.back_up(f"{update(10)}; {update(20)}")
        overwrite(self.log, self.log.stat().st_size - PAGE - 100, b"damage")
        self.assert_backs_up("SELECT 1", [1])

    def test_the_logs_beginning_is_verified_on_its_copy(self):
        self.back_up(f"{update(10)}; {update(20)}")

        def damage_the_copy():
            (copy,) = self.a.directory.glob("*/*-wal")
            overwrite(copy, 100, b"damage")

        self.after_first(sqlite_copies._Attempt, "_copy_sidecar", damage_the_copy)
        self.assert_backs_up(update(30), [1, 10, 20, 30])

    def test_a_log_without_commits_does_not_vouch_for_its_successor(self):
        self.back_up(f"CLOSE; {SPILL}")
        replace_log = f"ROLLBACK; {update(10)}; CLOSE; {update(20)}"
        # That is after the attempt has noted the file's version, and before it opens the log.
        self.after_first(sqlite_copies, "_uses_wal", lambda: self.application.run(replace_log))
        self.assert_backs_up("UPDATE notes SET text = 8", [1, 10, 20])

    def test_a_log_that_starts_again_during_the_attempt_is_not_applied_alone(self):
        self.application.run(update(10))
        self.after_first(
            Mirror, "is_based_on", lambda: self.application.run(f"{RESTART}; {update(20)}")
        )
        self.assert_backs_up("SELECT 1", [1, 10, 20])

    def test_a_comparison_that_was_cut_off_is_finished_and_checked(self):
        self.clock.advance(COMPARISON_SECONDS)
        patch = self.patch(sqlite_copies._Attempt, "recover", raise_changed)
        self.assertNotEqual(self.back_up(update(10)).stale, "")
        patch.restore()
        self.assert_backs_up(update(20), [1, 10, 20])
        self.assertEqual(self.work[:2], ["compare", "check"])

    def test_a_database_that_the_backup_lacks_is_checked(self):
        self.empty(self.backup / "1")
        self.assert_backs_up(update(20), [1, 20])
        self.assertIn("check", self.work)

    def test_a_database_that_cannot_be_checked_is_still_counted(self):
        self.back_up(
            "CREATE VIEW v AS SELECT 1; PRAGMA writable_schema = ON; "
            f"UPDATE sqlite_master SET sql = sql || ' new syntax' WHERE name = 'v'; {RESTART}"
        )
        self.back_up(update(10))
        self.back_up(update(20))
        self.assertNotIn("check", self.work)
        self.assertEqual(self.reader().choose(1)[1].unchecked_databases, 1)


@for_both_stores
class OwedCheckTests(MirrorTestCase):
    """The second state has damage that only a check finds."""

    def setUp(self):
        super().setUp()
        self.keep_no_recent_states()
        self.a.keep = 10
        self.a.restart()
        self.back_up(update(1))
        self.checked_at = self.reader().choose(1)[0].moment
        self.assertEqual(
            self.back_up(
                "PRAGMA writable_schema = ON; INSERT INTO sqlite_master "
                "VALUES ('table', 'twin', 'twin', 2, 'CREATE TABLE twin (a)')"
            ).damage,
            "",
        )

    def assert_names_the_checked_state(self, staged):
        self.assertIn("db is damaged", staged.damage)
        damage = self.reader().choose(1)[0].entries["db"].damage
        self.assertEqual(damage.intact_at, self.checked_at)
        checked = self.reader(self.checked_at + 0.001).choose(1)[0].number
        self.assertEqual(list(self.reader().choose(1)[1].good_states.values()), [checked])
        self.assertEqual(changed_rows(self.restored(self.checked_at + 0.001) / "db"), [1])

    def test_an_idle_database_is_checked_after_ten_minutes(self):
        self.clock.advance(COMPARISON_SECONDS - 10)
        self.assertEqual((self.back_up().is_new, self.work), (False, []))
        self.clock.advance(10)
        self.assert_names_the_checked_state(self.back_up())

    @slow
    def test_a_busy_database_is_checked_after_ten_minutes(self):
        for _ in range(5):
            self.clock.advance(COMPARISON_SECONDS / 6)
            self.assertEqual(self.back_up(update(20)).damage, "")
        self.clock.advance(COMPARISON_SECONDS / 6)
        self.assert_names_the_checked_state(self.back_up(update(20)))

    def test_a_comparison_that_fails_does_not_postpone_the_check(self):
        self.clock.advance(COMPARISON_SECONDS)
        patch = self.patch(sqlite_copies._Attempt, "recover", raise_changed)
        self.assertNotEqual(self.back_up().stale, "")
        patch.restore()
        self.assert_names_the_checked_state(self.back_up())

    def test_the_commands_say_that_the_check_is_pending(self):
        for target in ("--check", str(self.base / "target")):
            words = ["ring", "restore", str(self.backup), target, "--ring", RING, "--vnode", "1"]
            result = json.loads(CliRunner().invoke(main, ["--json", *words]).stdout)
            self.assertEqual(result["pending_checks"], 1)

    def test_a_new_child_checks_it_immediately(self):
        self.a.restart()
        self.assert_names_the_checked_state(self.back_up())

    def test_the_next_owner_names_the_same_checked_state(self):
        self.assert_names_the_checked_state(
            self.b.back_up({"db": (self.restored() / "db").read_bytes()})
        )

    def test_the_checked_state_stays_for_30_days_after_the_damage_is_found(self):
        self.back_up(update(20))
        self.clock.advance(COMPARISON_SECONDS)
        for day in (0, 29):
            self.clock.advance(day * DAY)
            self.assert_names_the_checked_state(self.a.back_up({"x": bytes(day)}))
        self.clock.advance(2 * DAY)
        self.a.back_up()
        self.assertRaises(BackupError, self.restored, self.checked_at + 0.001)

    def test_a_check_without_damage_ends_the_debt(self):
        self.back_up("DELETE FROM sqlite_master WHERE name = 'twin'")
        self.clock.advance(COMPARISON_SECONDS)
        self.assertEqual((self.back_up().damage, self.work[:2]), ("", ["compare", "check"]))
        self.clock.advance(COMPARISON_SECONDS)
        self.assertEqual((self.back_up().is_new, self.work), (False, []))
        self.assertRaises(BackupError, self.restored, self.checked_at + 0.001)

    def test_a_damaged_database_has_no_mirror(self):
        self.clock.advance(COMPARISON_SECONDS)
        self.back_up()
        self.assert_names_the_checked_state(self.back_up(update(20)))
        self.assertEqual((self.mirrors(), self.work[0]), ([], "check"))


def write_unnoticed(path):
    """Keep the size and the mtime."""
    status = path.stat()
    time.sleep(0.02)
    overwrite(path, page_of(21), b"damage")
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def replace_with_zeros(path):
    status = path.stat()
    zeros = path.with_name("zeros")
    zeros.write_bytes(bytes(status.st_size))
    os.utime(zeros, ns=(status.st_atime_ns, status.st_mtime_ns))
    zeros.replace(path)


HARMS = (
    Path.unlink,
    lambda path: shutil.rmtree(path.parent),
    lambda path: os.truncate(path, 0),
    lambda path: os.truncate(path, page_of(21)),
    lambda path: overwrite(path, page_of(21), b"damage"),
    replace_with_zeros,
)


class OtherProgramTests(MirrorTestCase):
    def harm_mirror(self, harm):
        (mirror,) = self.mirrors()
        harm(mirror)

    @slow
    def test_a_mirror_that_was_changed_between_passes_is_made_again(self):
        for harm in (*HARMS, write_unnoticed):
            self.harm_mirror(harm)
            self.assert_backs_up(update(20), [1, 20])
            self.assertEqual(len(self.mirrors()), 1)

    def test_a_mirror_that_was_given_the_new_content_has_no_outdated_digests(self):
        self.application.run(f"{update(20)}; CLOSE")
        self.harm_mirror(lambda mirror: shutil.copyfile(self.path, mirror))
        self.assert_backs_up("SELECT 1", [1, 20])

    def check_harm_after(self, owner, name, statements):
        for harm in HARMS:
            self.back_up(update(20))
            self.after_first(owner, name, lambda harm=harm: self.harm_mirror(harm))
            self.assert_backs_up(f"{statements}; {update(20)}", [1, 20])

    @slow
    def test_a_mirror_that_is_changed_before_its_log_is_applied_is_not_stored(self):
        self.check_harm_after(Mirror, "is_continued_by", "SELECT 1")

    @slow
    def test_a_mirror_that_is_changed_before_it_is_hashed_is_not_stored(self):
        self.check_harm_after(Mirror, "recover", "SELECT 1")

    @slow
    def test_a_mirror_that_is_changed_during_a_comparison_is_not_stored(self):
        self.check_harm_after(sqlite_copies._Attempt, "_check", RESTART)

    def test_damage_that_only_the_mirror_has_is_not_reported(self):
        self.patch(Mirror, "verify", lambda mirror: None)
        damage = partial(overwrite, offset=page_of(21), data=b"damage")
        self.after_first(Mirror, "compare", lambda: self.harm_mirror(damage))
        self.assert_backs_up(f"{update(20)}; CLOSE", [1, 20])

    def test_a_write_within_the_same_tick_changes_the_mirrors_timestamp(self):
        (mirror,) = self.mirrors()
        self.assertLess(mirror.stat().st_mtime, mirror.stat().st_ctime - 1.5)


class CacheTests(MirrorTestCase):
    def test_a_small_database_has_no_mirror(self):
        self.patch(sqlite_mirrors, "DATABASE_BYTES_MIN", self.path.stat().st_size + 1)
        self.assert_backs_up(update(20), [1, 20])
        self.assertEqual(self.mirrors(), [])

    def test_it_is_deleted_after_an_hour_without_a_change(self):
        earlier = (time.time() - HOUR,) * 2
        for path, count in ((self.path, 1), (self.log, 0)):
            os.utime(path, earlier)
            self.back_up()
            self.assertEqual(len(self.mirrors()), count)

    def test_rounds_that_are_an_hour_apart_keep_no_mirror(self):
        self.a.restart()
        self.a.open(interval=HOUR)
        self.application.run(update(20))
        self.a.back_up()
        self.assertEqual(self.mirrors(), [])

    def test_it_is_deleted_with_its_database(self):
        self.path.unlink()
        self.a.open(owners={1: self.a.owner})
        self.assertEqual(self.mirrors(), [])

    def test_it_is_deleted_when_its_vnode_has_left_even_if_the_backup_fails(self):
        shutil.rmtree(self.backup)
        self.assertRaises(BackupError, self.a.open, owners={10: self.a.owner})
        self.assertEqual(self.mirrors(), [])

    def test_a_new_child_deletes_it_unless_it_only_loads(self):
        self.a.restart()
        self.a.ask(Identify())
        self.assertEqual(len(self.mirrors()), 1)
        self.a.open(owners={1: self.a.owner})
        self.assertEqual(self.mirrors(), [])

    def test_a_copy_of_it_that_was_put_beside_it_is_deleted(self):
        (mirror,) = self.mirrors()
        shutil.copy(mirror, mirror.with_name("older"))
        self.back_up()
        self.assertEqual(self.mirrors(), [mirror])

    def test_mirrors_take_at_most_a_quarter_of_the_free_space(self):
        size = self.path.stat().st_size
        for disk, count in ((5 * size + PAGE, 1), (5 * size - 1, 0), (5 * size + PAGE, 1)):
            self.limit_disk(disk)
            self.assert_backs_up(update(20), [1, 20])
            self.assertEqual(len(self.mirrors()), count)

    def test_an_idle_databases_mirror_is_deleted_when_the_disk_fills(self):
        self.limit_disk(2 * self.path.stat().st_size)
        self.back_up()
        self.assertEqual(self.mirrors(), [])

    def test_a_mirror_does_not_grow_beyond_its_share(self):
        self.limit_disk(6 * self.path.stat().st_size)
        self.assert_backs_up("CREATE TABLE more AS SELECT * FROM notes; CLOSE", [1])
        self.assertEqual(self.mirrors(), [])

    def test_it_gives_way_only_to_a_vnode_that_then_fits(self):
        self.limit_disk(disk := 10 * self.path.stat().st_size)
        too_large = Reservation(str(self.a.root), is_exact=True)
        self.assertRaises(NoSpace, too_large.require, disk + 1, 1)
        too_large.release()
        reservation = Reservation(str(self.a.root), is_exact=True)
        reservation.require(disk // 2, 1)
        self.assertEqual(len(self.mirrors()), 1)
        reservation.require(disk, 1)
        self.assertEqual(self.mirrors(), [])

    def test_it_gives_way_to_the_copy_of_another_file(self):
        self.limit_disk(disk := 6 * self.path.stat().st_size)
        self.assertEqual(self.a.back_up({"large": b"x" * disk}).stale, "")

    def test_a_failing_write_to_it_costs_only_time(self):
        self.patch(Mirror, "_update", failing(errno.ENOSPC))
        for row in (20, 20):
            self.assert_backs_up(f"{RESTART}; {update(row)}", [1, 20])
            self.assertEqual(self.mirrors(), [])

    def test_a_partial_write_to_it_costs_only_time(self):
        self.patch(os, "pwrite", lambda descriptor, data, offset: 1)
        self.assert_backs_up(f"{update(20)}; CLOSE", [1, 20])

    def test_it_outlasts_a_pass_in_which_the_database_is_locked(self):
        before = self.mirrors()
        self.assertIn("locked", self.back_up(f"PRAGMA journal_mode = memory; {SPILL}").stale)
        self.assertEqual(self.mirrors(), before)

    def test_a_file_in_place_of_its_folder_costs_only_time(self):
        shutil.rmtree(self.a.directory / MIRRORS_NAME)
        (self.a.directory / MIRRORS_NAME).touch()
        self.assert_backs_up(update(20), [1, 20])

    def test_it_outlasts_a_pass_in_which_the_database_keeps_changing(self):
        before = self.mirrors()
        patch = self.after_each(
            Mirror, "compare", lambda: self.application.run(f"{update(20)}; CLOSE")
        )
        self.patch(sqlite_copies, "ATTEMPTS", 2)
        self.assertIn("kept changing", self.back_up("CLOSE").stale)
        patch.restore()
        self.assert_backs_up("SELECT 1", [1, 20])
        self.assertEqual(self.mirrors(), before)


class WorkerTests(WorkerTestCase):
    def mirrors(self):
        return list(self.base.glob(f"a/ring/{MIRRORS_NAME}/*"))

    def back_up_large_database(self, joined):
        self.write(joined, 1, "x" * sqlite_mirrors.DATABASE_BYTES_MIN)
        wait_until(lambda: sum(map(os.path.getsize, self.mirrors())), "a mirror", ignoring=OSError)

    def test_a_stopping_worker_deletes_its_mirrors(self):
        with self.join("a") as a:
            self.back_up_large_database(a)
        self.assertEqual(self.mirrors(), [])

    def test_a_worker_without_a_backup_deletes_the_mirrors_that_a_killed_one_has_left(self):
        with self.join("a", backup=None):
            pass
        fill(self.base / "a/ring", {f"{MIRRORS_NAME}/mirror": b"old"})
        with self.join("a", backup=None):
            self.assertEqual(self.mirrors(), [])

    def test_a_workers_mirrors_give_way_to_its_own_reservations(self):
        self.patch(space, "_caches", set())
        with self.join("a", backup=None):
            fill(self.base / "a/ring", {f"{MIRRORS_NAME}/mirror": b"x" * PAGE})
            full = SimpleNamespace(f_bavail=0, f_frsize=1, f_blocks=1, f_files=0)
            patch = self.patch(os, "statvfs", lambda path: full)
            Reservation(str(self.base / "a/vnodes"), is_exact=True).require(PAGE, 1)
            patch.restore()
            self.assertEqual(self.mirrors(), [])
