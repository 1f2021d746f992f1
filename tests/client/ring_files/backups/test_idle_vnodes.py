"""A round skips the unchanged vnodes, and misses no change by that."""

import mmap
import os
import shutil
import subprocess
import sys
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from msgspec.structs import replace

from tests.client.ring_files.backups.both_stores import InBucket
from tests.client.ring_files.backups.round_support import RoundTestCase
from tests.client.ring_files.backups.support import (
    DAY,
    SIZE,
    Application,
    add_note,
    notes,
    overwrite,
)
from tests.client.ring_files.folders.support import fill
from tests.platforms.features import needs_procfs
from tests.selection import slow
from uring.client.named_rings.errors import StorageRefused
from uring.client.ring_files.backups.child_process import idle_vnodes, sqlite_mirrors
from uring.client.ring_files.backups.child_process.manifests import ManifestWriter
from uring.client.ring_files.backups.shared.bucket_store import BucketClient
from uring.client.ring_files.backups.shared.messages import Open, StoreProgress
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.stores import FolderStore
from uring.client.ring_files.backups.worker_process.rounds import StatusView
from uring.client.ring_files.folders.files import wait_for_next_tick

MAPPER = """
import mmap, sys
with open(sys.argv[1], "r+b") as file:
    mapping = mmap.mmap(file.fileno(), 0)
print(flush=True)
sys.stdin.read()
mapping[0] = ord("2")
"""


class IdleTestCase(RoundTestCase):
    def settle(self):
        """Run the rounds that store the files and find them unchanged, and one that skips them."""
        for _ in range(2):
            self.run_round()
            # The test's clock takes every timestamp for an old one.
            wait_for_next_tick([each.lstat() for each in self.base.rglob("*")])
        began = self.run_round() - 1
        self.assertEqual(self.staged(), [])
        return began

    def serve_all_kinds(self):
        """Add a vnode without a folder, an empty one, and one with databases."""
        (self.a.root / "2").mkdir()
        add_note(self.a.root / "3/closed", "one")
        application = Application(self, self.a.root / "3/open")
        application.run("PRAGMA journal_mode = wal; CREATE TABLE notes (text)")
        for vnode in range(SIZE):
            self.gates.open(vnode, self.lease, 1)

    def calls_in_a_round(self, owner, name):
        with patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as method:
            self.run_round()
        return method.call_count

    def assert_next_round_restores(self, files):
        self.run_round()
        self.assert_restores(files)


class WorkTests(IdleTestCase):
    @slow
    def test_an_idle_round_has_two_requests_and_as_many_reads_as_for_one_vnode(self):
        self.settle()
        expected = [self.calls_in_a_round(FolderStore, each) for each in ("read", "list")]
        self.serve_all_kinds()
        self.settle()
        self.assertEqual([type(each) for each in self.child.requests], [Open, StoreProgress])
        found = [self.calls_in_a_round(FolderStore, each) for each in ("read", "list")]
        self.assertEqual(found, expected)

    def test_the_status_looks_at_the_vnodes_only_once_between_two_rounds(self):
        self.settle()
        self.rounds.status()
        with patch.object(StatusView, "_summarize", side_effect=AssertionError):
            self.rounds.status()

    def test_only_the_busy_vnode_gets_a_pass(self):
        self.serve_all_kinds()
        self.settle()
        for content in (b"22", b"333"):
            fill(self.a.folder, {"x": content})
            self.assert_next_round_restores({"x": content})
            self.assertEqual(self.staged(), [1])

    def test_a_skipped_vnode_is_backed_up_until_the_start_of_the_round(self):
        began = self.settle()
        self.assert_time(began)
        self.restored()
        self.assertEqual(self.choice.complete_at, began)

    def test_excluded_files_are_not_looked_at(self):
        self.rounds.inbox.opening = replace(self.a.opening, patterns=Patterns(("tmp",)))
        fill(self.a.folder, {"tmp/y": b"1"})
        self.settle()
        fill(self.a.folder, {"tmp/y": b"22", "tmp/z": b"1"})
        self.run_round()
        self.assertEqual(self.staged(), [])

    def test_the_last_round_begins_with_passes_instead_of_a_check(self):
        self.settle()
        self.rounds.finish()
        self.run_round()
        self.assertEqual(self.staged(), [1])


class ChangedFileTests(IdleTestCase):
    def test_a_write_that_keeps_the_size_and_the_modification_time_is_backed_up(self):
        self.settle()
        path = self.a.folder / "x"
        status = path.stat()
        overwrite(path, 0, b"2")
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
        self.assert_next_round_restores({"x": b"2"})

    def test_a_write_deep_in_a_subfolder_is_backed_up(self):
        fill(self.a.folder, {"a/b/y": b"1"})
        self.settle()
        overwrite(self.a.folder / "a/b/y", 0, b"2")
        self.run_round()
        self.assertEqual((self.restored() / "a/b/y").read_bytes(), b"2")

    def test_a_write_through_a_hard_link_elsewhere_is_backed_up(self):
        os.link(self.a.folder / "x", self.base / "link")
        self.settle()
        overwrite(self.base / "link", 0, b"2")
        self.assert_next_round_restores({"x": b"2"})

    @needs_procfs
    def test_a_write_through_another_process_s_mapping_is_backed_up(self):
        words = [sys.executable, "-S", "-c", MAPPER, self.a.folder / "x"]
        pipe = subprocess.PIPE
        mapper = self.enterContext(subprocess.Popen(words, stdin=pipe, stdout=pipe, text=True))
        mapper.stdout.readline()
        self.settle()
        mapper.communicate()
        self.assert_next_round_restores({"x": b"2"})

    def test_a_deleted_file_leaves_the_backup(self):
        self.settle()
        (self.a.folder / "x").unlink()
        self.assert_next_round_restores({})

    def test_the_first_file_of_a_vnode_without_a_folder_is_backed_up(self):
        shutil.rmtree(self.a.folder)
        self.settle()
        fill(self.a.folder, {"y": b"1"})
        self.assert_next_round_restores({"y": b"1"})

    def test_a_folder_that_is_swapped_for_an_older_one_is_backed_up(self):
        fill(self.base / "older", {"x": b"0"})
        self.settle()
        self.a.folder.rename(self.base / "away")
        (self.base / "older").rename(self.a.folder)
        self.assert_next_round_restores({"x": b"0"})

    def test_a_commit_to_an_open_database_s_log_is_backed_up(self):
        application = Application(self, self.a.folder / "db")
        application.run("PRAGMA journal_mode = wal; CREATE TABLE notes (text)")
        self.settle()
        application.run("INSERT INTO notes VALUES ('one')")
        self.run_round()
        self.assertEqual(notes(self.restored() / "db"), ["one"])

    def test_a_commit_that_only_the_log_s_index_shows_is_backed_up(self):
        application = Application(self, self.a.folder / "db")
        application.run("PRAGMA journal_mode = wal; CREATE TABLE notes (text)")
        self.patch(idle_vnodes, "version_of", lambda status: ())
        self.settle()
        application.run("INSERT INTO notes VALUES ('one')")
        self.run_round()
        self.assertEqual(notes(self.restored() / "db"), ["one"])

    def test_a_write_that_gets_the_previous_one_s_timestamp_is_backed_up(self):
        changed_at = (self.a.folder / "x").stat().st_ctime
        clock = SimpleNamespace(time=lambda: changed_at + 1, monotonic=self.clock.seconds)
        self.patch(idle_vnodes, "time", clock)
        self.patch(idle_vnodes, "version_of", lambda status: ())
        for _ in range(3):
            self.run_round()
        overwrite(self.a.folder / "x", 0, b"2")
        self.assert_next_round_restores({"x": b"2"})

    def test_a_write_just_after_a_pass_has_read_the_files_is_backed_up(self):
        self.run_round()
        self.after_first(ManifestWriter, "check_latest", lambda: fill(self.a.folder, {"x": b"22"}))
        self.run_round()
        self.assert_next_round_restores({"x": b"22"})

    def test_a_folder_that_is_back_only_during_a_pass_is_reported_as_vanished(self):
        self.run_round()
        away = self.a.folder.rename(self.base / "away")
        self.after_first(ManifestWriter, "__init__", lambda: away.rename(self.a.folder))
        self.run_round()
        self.a.folder.rename(away)
        self.run_round()
        self.assertIn("has vanished", self.rounds.status().cause)


class UnfinishedWorkTests(IdleTestCase):
    def test_a_file_that_cannot_be_copied_keeps_the_time_from_advancing(self):
        began = self.settle()
        (self.a.folder / "link").symlink_to("x")
        for _ in range(4):
            self.run_round()
        self.assert_time(began)

    @needs_procfs
    def test_a_file_that_the_worker_maps_later_is_reported(self):
        self.settle()
        with (self.a.folder / "x").open("r+b") as file, mmap.mmap(file.fileno(), 0):
            self.run_round()
        self.assertIn("mapped it for writing", self.rounds.status().cause)

    def test_a_state_that_was_staged_but_not_published_is_staged_again(self):
        def leave_and_return(vnode):
            self.gates.revoke(1)
            self.gates.open(1, self.lease, 1)
            self.rounds.inbox.clear_arrivals()

        self.run_round()
        fill(self.a.folder, {"x": b"22"})
        self.child.on_stage = leave_and_return
        self.run_round()
        self.run_round()
        self.child.on_stage = lambda vnode: None
        self.assert_next_round_restores({"x": b"22"})

    def test_the_error_of_a_pass_is_cleared_although_the_files_are_unchanged(self):
        self.run_round()
        self.child.on_stage = lambda vnode: self.fail_once()
        self.run_round()
        self.assertIn("the root is lost", self.rounds.status().cause)
        self.child.on_stage = lambda vnode: None
        self.run_round()
        self.assertEqual(self.rounds.status().cause, "")

    def fail_once(self):
        def refuse():
            self.link.check = lambda: None
            raise StorageRefused("the root is lost")

        self.link.check = refuse

    def test_a_vnode_whose_folder_was_created_gets_a_pass(self):
        self.settle()
        self.rounds.note_new_folder(1)
        self.run_round()
        self.assertEqual(self.staged(), [1])

    def test_the_time_does_not_advance_if_the_lease_expires_during_the_check(self):
        began = self.settle()
        expire = partial(setattr, self.lease, "seconds_left", 0)
        self.after_first(idle_vnodes.IdleCheck, "is_idle", expire)
        self.run_round()
        self.restored()
        self.assertEqual(self.choice.complete_at, began)

    def test_the_time_does_not_advance_if_the_root_is_lost_during_the_check(self):
        began = self.settle()
        self.after_first(idle_vnodes.IdleCheck, "is_idle", self.fail_once)
        self.run_round()
        self.assert_time(began)

    def test_a_new_lease_publishes_a_manifest(self):
        self.settle()
        self.lease.id = 2
        self.rounds.inbox.clear_arrivals()
        self.run_round()
        self.assertEqual(self.manifests(), [1, 2])

    def test_an_idle_vnode_s_earlier_states_expire(self):
        self.patch(idle_vnodes, "IDLE_SECONDS_MAX", 100 * DAY)
        self.run_round()
        fill(self.a.folder, {"x": b"22"})
        self.settle()
        self.assertEqual(self.manifests(), [1, 2])
        self.clock.advance(2 * DAY)
        self.run_round()
        self.assertEqual(self.manifests(), [2])

    def test_an_unchanged_database_gets_its_pending_check(self):
        self.patch(sqlite_mirrors, "DATABASE_BYTES_MIN", 0)
        application = Application(self, self.a.folder / "db")
        application.run("PRAGMA journal_mode = wal; CREATE TABLE notes (text)")
        self.run_round()
        application.run("INSERT INTO notes VALUES ('one')")
        for _ in range(3):
            self.run_round()
        self.restored()
        self.assertEqual(self.choice.pending_checks, 1)
        self.patch(sqlite_mirrors, "COMPARISON_SECONDS", 0)
        self.run_round()
        self.restored()
        self.assertEqual(self.choice.pending_checks, 0)


class ChangedBackupTests(IdleTestCase):
    def test_a_deleted_chunk_is_stored_again(self):
        self.settle()
        self.chunks()[0].unlink()
        self.assert_next_round_restores({"x": b"1"})

    def test_an_overwritten_manifest_is_replaced(self):
        self.settle()
        overwrite(self.backup / "1/1.json", 0, b"damage")
        self.assert_next_round_restores({"x": b"1"})

    def test_a_manifest_with_silent_damage_is_replaced_within_an_hour(self):
        self.patch(idle_vnodes, "version_of", lambda status: ())
        self.settle()
        overwrite(self.backup / "1/1.json", 0, b"damage")
        self.clock.advance(3600)
        self.assert_next_round_restores({"x": b"1"})


@slow
class BucketTests(InBucket, IdleTestCase):
    def setUp(self):
        self.prune_in_the_calling_thread()
        super().setUp()

    def test_an_idle_round_has_as_many_requests_as_for_one_vnode(self):
        kinds = "get", "put", "list", "delete"
        self.settle()
        expected = [self.calls_in_a_round(BucketClient, each) for each in kinds]
        self.serve_all_kinds()
        self.settle()
        self.assertEqual([self.calls_in_a_round(BucketClient, each) for each in kinds], expected)

    def test_a_write_is_backed_up(self):
        self.settle()
        overwrite(self.a.folder / "x", 0, b"2")
        self.assert_next_round_restores({"x": b"2"})

    def test_a_backup_that_was_put_back_gets_what_it_lacks(self):
        self.settle()
        for each in [*self.backup.rglob("worker-*"), *self.chunks()]:
            each.unlink()
        self.run_round()
        self.assert_next_round_restores({"x": b"1"})
