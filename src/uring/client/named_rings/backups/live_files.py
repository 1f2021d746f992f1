"""Copies a live file to scratch space on the worker's own disk.

Only the child process may run this, because closing a file releases all of its process's locks on
it, including SQLite's.  Nothing here touches the backup's folder, which could hang.
"""

from __future__ import annotations

import errno
import os
import sqlite3
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol

from uring.client.named_rings.backups.records import CHUNK_BYTES
from uring.client.named_rings.folders.extents import find_extents
from uring.client.named_rings.folders.snapshot import (
    expose_mapped_writes,
    version_of,
    wait_for_next_tick,
)
from uring.client.named_rings.folders.space import Reservation
from uring.client.named_rings.folders.tree import SQLITE_HEADER, remove_folder

LOCK_SECONDS = 2.0
"""How long to wait for a database that a writer has locked."""
_LOCK_RETRY_SECONDS = 0.001
"""SQLite's own pauses grow to 100 ms, and would miss the gaps between steady commits."""
_PAGES_PER_STEP = 256
_LAST_COMMIT = slice(16, 40)
"""The part of the log's index that names the last commit.  A reader's recovery leaves it equal."""


class Heartbeat(Protocol):
    def __call__(self, holds_database: bool = False) -> None:
        """Tell the worker that the child makes progress."""


class Changed(OSError):
    def __init__(self, event: str = "changed") -> None:
        super().__init__(f"it has {event} while it was being copied")


class Copy(NamedTuple):
    path: str
    size: int
    extents: list[tuple[int, int]]
    """The start and the end of each range that is not a hole."""


def split_into_chunks(extents: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Yield offsets and lengths.  The boundaries are fixed, so that unchanged chunks stay equal."""
    for offset, end in extents:
        while offset < end:
            length = min(end - offset, CHUNK_BYTES - offset % CHUNK_BYTES)
            yield offset, length
            offset += length


def read_log_version(database: str) -> str:
    """Return a text that changes with each commit to a database's write-ahead log."""
    try:
        log = os.stat(f"{database}-wal")
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENAMETOOLONG):
            raise
        return ""
    if not log.st_size:
        return ""
    last_commit = b""
    # A commit becomes visible in the index only after the log's last write.
    with suppress(FileNotFoundError), open(f"{database}-shm", "rb", buffering=0) as index:
        last_commit = index.read(_LAST_COMMIT.stop)[_LAST_COMMIT]
    return f"{log.st_size} {log.st_mtime_ns} {last_commit.hex()}"


@contextmanager
def _unchanging(*paths: str) -> Iterator[None]:
    """Raise Changed if one of the files changes during the block."""
    before = [os.stat(path) for path in paths]
    wait_for_next_tick(before)
    yield
    if [version_of(os.stat(path)) for path in paths] != [*map(version_of, before)]:
        raise Changed


def is_malformed(error: sqlite3.Error) -> bool:
    return getattr(error, "sqlite_errorname", "") in ("SQLITE_NOTADB", "SQLITE_CORRUPT")


class Scratch:
    """Makes the copies.  The methods raise OSError or sqlite3.Error."""

    def __init__(self, folder: str, heartbeat: Heartbeat) -> None:
        self._folder = folder
        self._heartbeat = heartbeat

    def clear(self) -> None:
        remove_folder(self._folder)

    def copy_file(self, path: str) -> Copy:
        """The caller must check that the file has not changed meanwhile."""
        return self._copy_file(path, self._new_path())

    def copy_unchanging_file(self, path: str) -> Copy:
        with _unchanging(path):
            return self.copy_file(path)

    def copy_database(self, path: str) -> Copy:
        """Return a copy with the database's last commit, which needs no sidecar."""
        copy = self._new_path()
        # While the file is open, a replacement cannot get the number of its inode.
        with open(path, "rb", buffering=0) as pinned:
            if pinned.read(len(SQLITE_HEADER)) != SQLITE_HEADER:
                raise Changed("been replaced")
            try:
                self._back_up(path, copy)
            except sqlite3.OperationalError as error:
                if error.sqlite_errorname != "SQLITE_READONLY_ROLLBACK":
                    raise
                self._roll_back(path, copy)
            if not os.path.samestat(os.fstat(pinned.fileno()), os.stat(path)):
                raise Changed("been replaced")
        size = os.path.getsize(copy)
        return Copy(copy, size, [(0, size)])

    def _new_path(self) -> str:
        with suppress(FileExistsError):
            os.mkdir(self._folder, 0o700)
        descriptor, path = tempfile.mkstemp(dir=self._folder)
        os.close(descriptor)
        return path

    def _require_space(self, size: int) -> None:
        Reservation(self._folder, is_exact=False).require(size, 0)

    def _copy_file(self, path: str, copy: str) -> Copy:
        # The flags keep a link or a named pipe that has just replaced the file from being read.
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        with open(os.open(path, flags), "rb", buffering=0) as source, open(copy, "wb") as target:
            descriptor = source.fileno()
            expose_mapped_writes(descriptor)
            size = os.fstat(descriptor).st_size
            extents = list(find_extents(descriptor, 0, size))
            self._require_space(sum(end - start for start, end in extents))
            for offset, length in split_into_chunks(extents):
                self._heartbeat()
                target.seek(offset)
                target.write(os.pread(descriptor, length, offset))
            target.truncate(size)
        return Copy(copy, size, extents)

    def _back_up(self, path: str, copy: str) -> None:
        self._heartbeat(holds_database=True)
        try:
            uri = f"{Path(path).as_uri()}?mode=ro"
            with closing(sqlite3.connect(uri, uri=True, timeout=0, isolation_level=None)) as live:
                pages = self._begin_reading(live)
                locked = os.stat(path)
                self._require_space(pages * live.execute("PRAGMA page_size").fetchone()[0])
                with closing(sqlite3.connect(copy)) as new:
                    new.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
                    live.backup(new, pages=_PAGES_PER_STEP, progress=self._note_step)
                has_log = live.execute("PRAGMA journal_mode").fetchone()[0] == "wal"
                # Without a log, only a program that ignores the lock can have written to it.
                if not has_log and version_of(os.stat(path)) != version_of(locked):
                    raise Changed("been overwritten")
        finally:
            self._heartbeat()

    def _note_step(self, status: int, remaining: int, total: int) -> None:
        self._heartbeat(holds_database=True)

    def _begin_reading(self, live: sqlite3.Connection) -> int:
        """Take the lock, for which ``backup`` would wait forever.  Return the number of pages."""
        deadline = time.monotonic() + LOCK_SECONDS
        live.execute("BEGIN")
        while True:
            try:
                live.execute("PRAGMA schema_version")
                return int(live.execute("PRAGMA page_count").fetchone()[0])
            except sqlite3.OperationalError as error:
                is_busy = error.sqlite_errorname.startswith("SQLITE_BUSY")
                if not is_busy or time.monotonic() >= deadline:
                    raise
            self._heartbeat(holds_database=True)
            time.sleep(_LOCK_RETRY_SECONDS)

    def _roll_back(self, path: str, copy: str) -> None:
        """Copy a database with the journal that a crash has left, and undo it in the copy."""
        with _unchanging(path, f"{path}-journal"):
            for suffix in ("", "-journal"):
                self._copy_file(path + suffix, copy + suffix)
        with closing(sqlite3.connect(copy)) as new:
            new.execute("PRAGMA schema_version")
