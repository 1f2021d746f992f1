"""The file of a worker's copy states, on a real file system."""

import errno
import os
import tempfile
from pathlib import Path
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from uring.client.named_rings import state_file
from uring.client.named_rings.state_file import NAME, StateFile

RESERVE = 1000
FULL_SYNC = 51


class StateFileTests(SynchronousTestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.current = self.directory / NAME
        self.file = self.open()

    def open(self):
        file = StateFile(str(self.directory))
        self.addCleanup(file.close)
        return file

    def assert_writes(self, *contents):
        for content in contents:
            self.file.write(content, RESERVE)
            self.assertEqual(self.current.read_bytes().rstrip(), content)

    def allocated(self):
        return sorted(
            (each.stat().st_ino, each.stat().st_size) for each in self.directory.iterdir()
        )

    def test_later_writes_allocate_nothing_even_after_a_restart(self):
        self.assert_writes(b"first")
        allocated = self.allocated()
        self.assert_writes(b"a much longer one", b"short", b"x", b"y" * RESERVE, b"z")
        self.file.close()
        self.file = self.open()
        self.assert_writes(b"1", b"2")
        self.assertEqual(self.allocated(), allocated)

    def test_a_backup_made_of_hard_links_is_not_overwritten(self):
        self.assert_writes(b"first")
        os.link(self.current, self.directory / "backup")
        self.assert_writes(b"second", b"third", b"fourth")
        self.assertEqual((self.directory / "backup").read_bytes().rstrip(), b"first")

    def test_a_file_system_without_hard_links_works(self):
        def refuse(source, target):
            raise OSError(errno.EPERM, "Operation not permitted")

        self.patch(state_file.os, "link", refuse)
        self.assert_writes(b"a long one", b"short", b"x", b"the last one")

    def record_syncs_as_on_macos(self, full_sync):
        syncs = []
        self.enterContext(patch.object(state_file.fcntl, "F_FULLFSYNC", FULL_SYNC, create=True))
        self.patch(state_file.fcntl, "fcntl", lambda _, command: syncs.append(full_sync(command)))
        self.patch(state_file.os, "fsync", lambda _: syncs.append("fsync"))
        self.assert_writes(b"first")
        return set(syncs)

    def test_every_sync_flushes_the_drives_cache_on_macos(self):
        self.assertEqual(self.record_syncs_as_on_macos(lambda command: command), {FULL_SYNC})

    def test_a_file_system_without_full_syncs_gets_plain_ones(self):
        def refuse(command):
            raise OSError(errno.ENOTSUP, "Operation not supported")

        self.assertEqual(self.record_syncs_as_on_macos(refuse), {"fsync"})

    def test_a_forked_child_neither_keeps_nor_releases_the_lock(self):
        has_started = os.pipe()
        may_exit = os.pipe()
        if not (child := os.fork()):
            self.file.close()
            os.write(has_started[1], b"x")
            os.read(may_exit[0], 1)
            os._exit(0)
        for descriptor in (*has_started, *may_exit):
            self.addCleanup(os.close, descriptor)
        self.addCleanup(os.waitpid, child, 0)
        self.addCleanup(os.write, may_exit[1], b"x")
        os.read(has_started[0], 1)
        self.assertRaises(BlockingIOError, self.open)
        self.file._forget()  # as when the parent is killed
        self.open()
