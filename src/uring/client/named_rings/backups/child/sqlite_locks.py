"""Tests and takes SQLite's file locks without a connection.  It never takes a write lock.

The offsets are from SQLite's documents "Database File Format" (the lock-byte page) and "WAL-mode
File Format" (WAL locks).
"""

from __future__ import annotations

import fcntl
import os
from io import FileIO
from typing import NamedTuple

_BUSY = (BlockingIOError, PermissionError)
_LOCK_BYTE_PAGE = 1 << 30


class Lock(NamedTuple):
    start: int
    length: int

    def has_writer(self, file: FileIO) -> bool:
        """Some systems also count another process's read lock, which only causes a retry."""
        file.seek(self.start)
        try:
            os.lockf(file.fileno(), os.F_TEST, self.length)
        except _BUSY:
            return True
        return False

    def try_acquire(self, file: FileIO) -> bool:
        try:
            fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB, self.length, self.start)
        except _BUSY:
            return False
        return True

    def release(self, file: FileIO) -> None:
        fcntl.lockf(file, fcntl.LOCK_UN, self.length, self.start)


RESERVED = Lock(_LOCK_BYTE_PAGE + 1, 1)
"""In the database.  Without WAL, a writer holds it for its whole transaction."""
SHARED = Lock(_LOCK_BYTE_PAGE + 2, 510)
"""In the database.  Without WAL, a writer holds it exclusively while it changes the file.

With WAL, the last connection needs it exclusively to fold the log into the file when it closes.
"""
FIRST_READER = Lock(123, 1)
"""In the log's index.  Every checkpoint needs it exclusively, except that of the last close."""
