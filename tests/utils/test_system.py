"""The calls that differ between operating systems."""

import errno
import fcntl
import os
import resource
from pathlib import Path
from unittest.mock import Mock, patch

from twisted.trial.unittest import SynchronousTestCase

from uring.utils.system import durable_files, open_files


class DurableFileTests(SynchronousTestCase):
    def test_a_disk_error_in_a_full_sync_is_not_hidden_by_a_plain_sync(self):
        file = self.enterContext(Path(self.mktemp()).open("wb"))
        self.enterContext(patch.object(fcntl, "F_FULLFSYNC", 51, create=True))
        self.patch(fcntl, "fcntl", Mock(side_effect=OSError(errno.EIO, "I/O error")))
        for sync in (durable_files.sync, durable_files.sync_data):
            self.assertRaises(OSError, sync, file.fileno())

    def test_a_replacement_syncs_the_file_before_the_rename_and_the_directory_after_it(self):
        path = Path(self.mktemp())
        path.write_bytes(b"old")
        Path(f"{path}{durable_files.STAGED_SUFFIX}").write_bytes(b"left by a crash")
        seen = []
        self.patch(
            durable_files, "sync", lambda it: seen.append((os.fstat(it).st_ino, path.read_bytes()))
        )
        durable_files.replace_file(path, b"new")
        self.assertEqual(seen, [(path.stat().st_ino, b"old"), (path.parent.stat().st_ino, b"new")])


class OpenFileTests(SynchronousTestCase):
    def test_a_refused_limit_is_raised_to_open_max_but_never_lowered(self):
        limits = []

        def set_limit(kind, wanted):
            if not 0 < wanted[0] <= 24576:
                raise ValueError("current limit exceeds maximum limit")
            limits.append(wanted[0])

        self.patch(resource, "setrlimit", set_limit)
        self.patch(resource, "getrlimit", lambda kind: (limits[-1], resource.RLIM_INFINITY))
        for before, after in ((256, 10240), (20000, 20000)):
            limits.append(before)
            open_files.raise_limit()
            self.assertEqual(open_files.present_limit(), after)
