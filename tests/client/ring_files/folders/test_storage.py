"""The blocking ``FolderStorage``, on a real file system."""

import errno
import os
import stat
import zlib

import msgspec

from tests.client.ring_files.folders.support import FolderTestCase, content, fill, piece_of
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.named_rings import state_file, storage_watch
from uring.client.named_rings.storage import Binding, StorageLink
from uring.client.ring_files.folders import loading
from uring.client.ring_files.folders.files import UnsupportedFile
from uring.client.ring_files.folders.pieces import PARTS_MAX, PIECE_BYTES
from uring.client.sync import Client, FolderStorage
from uring.errors import Conflict
from uring.testing import fresh_node


class MovingTests(FolderTestCase):
    def test_nested_empty_and_oddly_named_files_arrive(self):
        self.move({"a/b/c": b"deep", "empty": b"", "hollow/inner": None, ".x y\n..": b"odd"})

    def test_large_files_arrive_in_bounded_pieces(self):
        sizes = PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES
        pieces = self.move({str(size): os.urandom(size) for size in sizes})
        self.assertLess(max(map(len, pieces)), 2 * PIECE_BYTES + 1000)

    def test_many_small_files_share_their_pieces(self):
        self.patch(state_file.os, "fsync", lambda descriptor: None)
        self.assertEqual(len(self.move({str(n): b"x" for n in range(PARTS_MAX + 1)})), 2)

    def test_a_file_keeps_its_permissions_and_its_time(self):
        fill(self.source.path(1), {"tool": b"x"})
        (self.source.path(1) / "tool").chmod(0o4550)
        os.utime(self.source.path(1) / "tool", (1000, 1000))
        self.move({})
        status = (self.target.path(1) / "tool").stat()
        self.assertEqual((stat.S_IMODE(status.st_mode), status.st_mtime), (0o550, 1000))

    def test_a_vnode_without_files_has_no_pieces(self):
        self.assertEqual(list(self.source.dump(2)), [])
        self.assertEqual(self.move({}), [])

    def test_only_files_count_as_data(self):
        self.assertFalse(self.source.has_data(1))
        fill(self.source.path(1), {"a/b": None})
        self.assertFalse(self.source.has_data(1))
        fill(self.source.path(1), {"a/b/c": b""})
        self.assertEqual((self.source.has_data(1), self.source.has_data(10)), (True, False))

    def test_drop_deletes_only_its_vnode_even_if_that_is_read_only(self):
        self.source.drop(1)
        for vnode in (1, 10):
            fill(self.source.path(vnode), {"a/b": b"x"})
        for folder in (self.source.path(1) / "a", self.source.path(1)):
            folder.chmod(0o500)
        self.source.drop(1)
        self.source.drop(1)
        self.assertEqual(content(self.base / "source"), {"10": None, "10/a": None, "10/a/b": b"x"})

    def test_drop_makes_a_folder_writable_and_deletes_a_database_before_its_log(self):
        folder = self.source.path(1)
        fill(folder, {".a-litestream/1": b"", "a-wal": b"", "a": b""})
        folder.chmod(0o500)
        unlink = os.unlink
        names = []

        def note(path):
            self.assertTrue(folder.stat().st_mode & stat.S_IWUSR)
            names.append(os.path.basename(path))
            unlink(path)

        self.patch(os, "unlink", note)
        self.source.drop(1)
        self.assertEqual(names, ["a", "a-wal", "1"])

    def test_drop_fails_if_a_folder_cannot_be_deleted(self):
        def refuse(path):
            raise PermissionError(errno.EACCES, "Permission denied")

        self.source.path(1)
        self.patch(os, "rmdir", refuse)
        self.assertRaises(PermissionError, self.source.drop, 1)

    def test_invalid_arguments_are_refused(self):
        self.assert_fails(TypeError, "a string or a path", FolderStorage, None)
        self.assertRaises(ValueError, FolderStorage, "")
        self.assertRaises(TypeError, self.source.path, "../x")
        self.assertRaises(ValueError, self.source.drop, -1)


class RefusalTests(FolderTestCase):
    def test_a_piece_with_a_path_outside_its_folder_writes_nothing(self):
        (self.target.path(1) / "link").symlink_to(self.base)
        before = content(self.base)
        absolute = os.fsencode(self.base / "x")
        for name in (b"../x", b"a/../../x", absolute, b"", b".", b"a\0", b"link/x", b"link"):
            error = self.assertRaises(ValueError, self.target.load, 1, piece_of(b"fine", name))
            self.assertIn("outside its folder", str(error))
        self.assertEqual(content(self.base), before)

    def test_a_piece_of_another_storage_is_refused(self):
        for piece in (b"", b"text", msgspec.msgpack.encode([[1, "key", "value"]])):
            error = self.assertRaises(ValueError, self.target.load, 1, piece)
            self.assertIn("all workers need that storage", str(error))

    def check_refused(self, vnode, text):
        before = sorted(self.base.rglob("*"))
        for call in (self.source.drop, lambda vnode: next(self.source.dump(vnode))):
            self.assertIn(text, str(self.assertRaises(UnsupportedFile, call, vnode)))
        self.assertEqual(sorted(self.base.rglob("*")), before)

    def test_links_and_special_files_are_refused_before_anything_is_sent_or_deleted(self):
        fill(self.base, {"outside/file": b"x"})
        kinds = [
            ("a symbolic link", lambda path: path.symlink_to(self.base / "outside")),
            ("a symbolic link", lambda path: path.symlink_to(self.base / "outside/file")),
            ("a symbolic link", lambda path: path.symlink_to("nowhere")),
            ("a special file", os.mkfifo),
        ]
        for vnode, (text, create) in enumerate(kinds):
            fill(self.source.path(vnode), {"first": bytes(2 * PIECE_BYTES), "z/z": None})
            create(self.source.path(vnode) / "z/z/odd")
            self.check_refused(vnode, f"odd is {text}")

    def test_a_link_or_a_file_in_the_place_of_a_folder_is_refused(self):
        fill(self.base, {"outside/file": b"x", "source/3": b"x"})
        (self.base / "source/1").symlink_to(self.base / "outside")
        (self.base / "source/2").symlink_to(self.base / "nowhere")
        for vnode, text in ((1, "a symbolic link"), (2, "a symbolic link"), (3, "a file in the")):
            self.check_refused(vnode, text)
            self.assertRaises(UnsupportedFile, self.source.path, vnode)
            self.assertRaises(UnsupportedFile, self.source.has_data, vnode)
            self.assertRaises(UnsupportedFile, self.source.load, vnode, piece_of(b"x"))

    def test_the_root_itself_may_be_a_link(self):
        (self.base / "volume").mkdir()
        (self.base / "link").symlink_to(self.base / "volume")
        self.target = FolderStorage(self.base / "link")
        self.move({"a": b"x"})


class SyncTests(FolderTestCase):
    def setUp(self):
        super().setUp()
        self.synced = {}
        """What each inode had at its last sync: a file's size, or a folder's names."""
        self.sizes = []
        self.patch(state_file.os, "fsync", self.note)

    def note(self, descriptor):
        status = os.fstat(descriptor)
        is_folder = stat.S_ISDIR(status.st_mode)
        self.synced[status.st_ino] = set(os.listdir(descriptor)) if is_folder else status.st_size
        if not is_folder:
            self.sizes.append(status.st_size)

    def check_durable(self, root):
        self.assertIn(root.name, self.synced[self.base.stat().st_ino])
        for path in (root, *root.rglob("*")):
            now = set(os.listdir(path)) if path.is_dir() else path.stat().st_size
            self.assertEqual(self.synced.get(path.stat().st_ino), now, path)

    def test_all_loaded_files_and_their_folders_are_synced(self):
        files = {f"many/{n}": b"x" for n in range(PARTS_MAX + 1)}
        self.move({**files, "a/b/large": bytes(2 * PIECE_BYTES), "c/d": None, "empty": b""})
        self.check_durable(self.base / "target")

    def test_a_large_file_is_synced_in_steps(self):
        self.patch(loading, "SYNC_BYTES", 2 * PIECE_BYTES)
        fill(self.source.path(1), {"large": bytes(5 * PIECE_BYTES)})
        pieces = list(self.source.dump(1))
        self.sizes.clear()  # the sender syncs, too
        self.load(pieces)
        self.assertEqual(content(self.target.path(1)), content(self.source.path(1)))
        self.assertEqual(self.sizes, [each * PIECE_BYTES for each in (2, 4, 5)])

    def test_a_drop_is_synced(self):
        self.move({"a": b"x"})
        self.target.drop(1)
        self.check_durable(self.base / "target")

    def test_a_drop_is_durable_although_a_sidecar_keeps_recreating_its_metadata(self):
        self.move({"a": b"x"})
        folder = self.target.path(1)
        rmdir = os.rmdir

        def recreate_first(path):
            fill(folder, {".a-litestream/1": b""})
            rmdir(path)

        self.patch(os, "rmdir", recreate_first)
        self.target.drop(1)
        self.assertEqual(self.synced[folder.stat().st_ino], {".a-litestream"})

    def test_the_record_of_the_worker_is_synced(self):
        self.target._bind_to_ring_worker(Binding("ring", "a", None, False, StorageLink({}, True)))
        self.check_durable(self.base / "target")

    def test_a_folder_whose_sync_has_failed_is_synced_before_it_is_used(self):
        def fail(descriptor):
            raise OSError(errno.EIO, "Input/output error")

        self.target.path(0)
        failing = self.patch(state_file.os, "fsync", fail)
        self.assertRaises(OSError, self.target.path, 1)
        failing.restore()
        self.target.path(1)
        self.assertEqual(self.synced[(self.base / "target").stat().st_ino], {"0", "1"})


class JoinTests(FolderTestCase):
    def setUp(self):
        super().setUp()
        node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client(node.endpoint, timeout=WAIT_SECONDS))
        self.ring = self.client.ring("files")
        self.ring.create(2)

    def join(self, storage, name, directory=None):
        path = self.base / (directory or name)
        return self.ring.join(storage, worker=name, directory=path, ttl=WAIT_SECONDS)

    def refusal(self, kind, *arguments):
        before = content(self.base / "source")
        with self.assertRaises(kind) as caught, self.join(*arguments):
            pass
        self.assertLessEqual(before.items(), content(self.base / "source").items())
        return str(caught.exception)

    @slow
    def test_files_move_to_the_next_worker_and_are_deleted_at_the_first(self):
        files = {"a": None, "a/b": os.urandom(PIECE_BYTES + 1)}
        with self.join(self.source, "a") as first:
            for number in range(2):
                with first.serving(vnode=number):
                    fill(self.source.path(number), files)
            with self.join(self.target, "b") as second:
                self.assertTrue(first.leave(WAIT_SECONDS))
                wait_until(lambda: len(second.vnodes) == 2, "both vnodes")
        self.assertEqual([content(self.target.path(number)) for number in range(2)], [files] * 2)
        self.assertEqual(os.listdir(self.base / "source"), ["worker.json"])

    def test_a_root_that_contains_the_directory_is_refused(self):
        fill(self.source.path(0), {"a": b"x"})
        (self.base / "link").symlink_to(self.base / "source")
        for directory in ("source", "source/0", "link/ring"):
            self.assertIn("side by side", self.refusal(ValueError, self.source, "a", directory))

    @slow
    def test_a_root_accepts_its_worker_again_but_no_other(self):
        for _ in range(2):
            with self.join(self.source, "a"):
                fill(self.source.path(0), {"a": b"x"})
        self.assertIn("belongs to the worker 'a'", self.refusal(Conflict, self.source, "b"))
        (self.base / "source/worker.json").write_text("damaged")
        self.assertIn("belongs to another worker", self.refusal(Conflict, self.source, "a"))

    def test_a_root_needs_no_hard_links(self):
        def refuse(source, target):
            raise OSError(errno.EPERM, "Operation not permitted")

        self.patch(state_file.os, "link", refuse)
        with self.join(self.source, "a"):
            self.assertEqual(os.listdir(self.base / "source"), ["worker.json"])
        self.assertIn("belongs to the worker 'a'", self.refusal(Conflict, self.source, "b"))

    @slow
    def test_a_missing_root_or_a_new_volume_beside_a_used_directory_is_refused(self):
        with self.join(self.source, "a") as worker, worker.serving(vnode=0):
            fill(self.source.path(0), {"a": b"x"})
        self.assertIn("missing or empty", self.refusal(Conflict, self.target, "a"))
        self.assertFalse((self.base / "target").exists())
        fill(self.base, {"target/lost+found": None})
        self.assertIn("missing or empty", self.refusal(Conflict, self.target, "a"))

    @slow
    def test_a_later_worker_with_unknown_files_is_refused(self):
        fill(self.source.path(1), {"a": b"x"})
        with self.join(self.target, "a"):
            self.assertIn("has data in vnode 1", self.refusal(Conflict, self.source, "b"))

    @slow
    def test_a_lost_root_of_disposable_data_is_reported_until_it_returns(self):
        self.patch(storage_watch, "CHECK_SECONDS", 0.01)
        self.ring = self.client.ring("cache")
        self.ring.create(2, hold=False)

        def is_reported():
            return "has lost its worker.json" in str(self.client.health().notices)

        with self.join(self.source, "a"):
            (self.base / "source").rename(self.base / "away")
            wait_until(is_reported, "the report")
            (self.base / "away").rename(self.base / "source")
            wait_until(lambda: not is_reported(), "the report's end")
        self.flushLoggedErrors()


class Compressing:
    def __init__(self, storage):
        self.dump = lambda vnode: map(zlib.compress, storage.dump(vnode))
        self.load = lambda vnode, piece: storage.load(vnode, zlib.decompress(piece))
        self.drop = storage.drop
        self.has_data = storage.has_data
