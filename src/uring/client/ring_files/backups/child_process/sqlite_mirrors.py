"""Keeps the scratch copy of a large, busy database for the next pass: its *mirror*.

A pass updates a mirror in one of two ways:

- A *comparison* reads the whole database, and writes only the blocks that differ.  The result has
  the same bytes as a new copy, and is recovered like one.
- *Applying the log* is enough if the database's file is as it was at the last comparison, and its
  write-ahead log still begins with the bytes that were applied last.  The mirror must have passed
  the check less than ten minutes ago, and the backup must have an earlier state.

Either way, the mirror notes which chunks must be hashed again, and which blocks a patch needs.

SQLite's check reads the whole database, so it is skipped for those ten minutes, as long as all
changes have come through the same log.  Meanwhile, the entry names the last checked state, which
pruning keeps.  Then a comparison and a check follow, even if nothing changes.

Mirrors are a cache.  After an error, a failed check, or another program's change to a mirror, the
pass deletes it, and makes a new copy.  Another program's write goes unnoticed only if it coincides
with one of this process's, and only until the next comparison.
"""

import hashlib
import math
import os
import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from io import FileIO
from itertools import groupby
from typing import NamedTuple

from uring.client.ring_files.backups.child_process.scratch import (
    Copy,
    Digests,
    Heartbeat,
    Scratch,
    open_live,
    split_into_chunks,
)
from uring.client.ring_files.backups.child_process.sqlite_recovery import (
    is_restart,
    read_changes,
    recover,
)
from uring.client.ring_files.backups.child_process.written_blocks import WrittenBlocks
from uring.client.ring_files.backups.shared.format import CHUNK_BYTES
from uring.client.ring_files.backups.shared.patches import BLOCK_BYTES
from uring.client.ring_files.folders.files import version_of
from uring.utils.system.free_space import available_bytes

DATABASE_BYTES_MIN = 8 << 20
"""The smallest database that gets a mirror.  A smaller one is copied almost as quickly."""
IDLE_SECONDS = 3600
"""How long a database keeps its mirror after its last change, unless it still has patches."""
COMPARISON_SECONDS = 600
RENEWAL_DELAY_SECONDS = 600
"""How long a database must be unchanged before whole chunks replace its patches.  With less, each
pause between writes would cost the uploads that patches are meant to avoid."""
FREE_SPACE_DIVISOR = 4
SYNC_BYTES = 8 << 20
"""A new mirror is synced in steps of this size, as one large sync would stall the application."""
_BACKDATE_NS = 2 * 10**9
"""How far a mirror's mtime is set back after each write, to notice other programs' writes."""


class UnusableMirror(OSError):
    """The mirror cannot be trusted or written, so the pass must make a fresh copy instead."""


class _Applied(NamedTuple):
    """A mirror's contents: one version of the database's file, plus the start of its log."""

    version: tuple[int, ...]
    log_size: int
    log_digest: bytes


class Mirror:
    """One database's mirror.  The methods raise OSError or sqlite3.Error.

    Each attempt to copy the database makes a hard link to the mirror.  The rest of the pass treats
    that link like any other temporary copy, and deletes it.
    """

    def __init__(self, path: str) -> None:
        self.path = path
        self.digests: Digests = {}
        """The SHA-256 of each chunk that has not been written to since it was hashed."""
        self.written = WrittenBlocks()
        self.is_checked = False
        """Whether the mirror has passed SQLite's check, and only had commits applied since."""
        self._compared_at = 0.0
        """When the mirror was last compared with the live database and checked for damage."""
        self._audited_at = time.monotonic()
        self._log_header = b""
        """The header that the database's log had when the mirror last read the whole database."""
        self._applied: _Applied | None = None
        os.close(os.open(path, os.O_CREAT | os.O_EXCL, 0o600))
        self._status = os.lstat(path)
        """The mirror's status after this process's last write, to notice other programs' writes."""

    @property
    def size(self) -> int:
        return self._status.st_size

    @property
    def needs_comparison(self) -> bool:
        return not self.is_checked or time.monotonic() >= self._compared_at + COMPARISON_SECONDS

    @property
    def is_untouched(self) -> bool:
        """Whether the mirror is as the last pass left it, so no other program has changed it."""
        with suppress(OSError):
            return version_of(os.lstat(self.path)) == version_of(self._status)
        return False

    def verify(self) -> None:
        found, expected = os.lstat(self.path), self._status
        if not os.path.samestat(found, expected) or found.st_mtime_ns != expected.st_mtime_ns:
            raise UnusableMirror("another program has changed the mirror")

    def end_pass(self) -> None:
        self.verify()
        self._status = os.lstat(self.path)

    def fill(self, source: FileIO, heartbeat: Heartbeat) -> None:
        """Copy the live database ``source`` into this new, empty mirror, without locking it."""
        with open(self.path, "rb", buffering=0) as file:
            for offset in self._update(source):
                heartbeat()
                if offset % SYNC_BYTES == 0:
                    os.fsync(file.fileno())

    def link(self, path: str) -> Copy:
        os.link(self.path, path)
        return Copy(path, self.size, [(0, self.size)], self.digests)

    def compare(
        self, source: FileIO, before_chunk: Callable[[], None], log_header: bytes = b""
    ) -> None:
        """Read the whole database, and write the blocks that differ to the mirror."""
        now = time.monotonic()
        if self.needs_comparison or not is_restart(self._log_header, log_header):
            self.is_checked = False
            self._compared_at = now
            if now >= self._audited_at + COMPARISON_SECONDS:
                self._audited_at = now
                self.written.needs_audit = True
        self._applied = None
        for _ in self._update(source):
            before_chunk()
        self._log_header = log_header

    def is_based_on(self, version: tuple[int, ...]) -> bool:
        """Return whether the database's file, now at ``version``, needs no new comparison."""
        applied = self._applied
        return not self.needs_comparison and applied is not None and applied.version == version

    def is_continued_by(self, log: str) -> bool:
        """Return whether the write-ahead log at ``log`` extends the one applied to the mirror."""
        assert self._applied is not None
        return _digest_of(log, self._applied.log_size) == self._applied.log_digest

    def recover(
        self, copy: str, suffix: str, version: tuple[int, ...], heartbeat: Heartbeat
    ) -> None:
        """Apply the copied log or journal at ``copy + suffix`` to the mirror.

        ``copy`` is a hard link to the mirror, and ``version`` identifies the live file's status.
        """
        start = 0 if self._applied is None else self._applied.log_size
        applied = None
        if suffix == "-wal":
            changes = read_changes(copy + suffix, start)
            for first, end in changes.ranges:
                self._forget(first, end)
            applied = _Applied(version, changes.end, _digest_of(copy + suffix, changes.end))
        else:
            self.digests.clear()  # a rollback is too rare to be worth reading its journal
            self.written.forget()
        with self._writing():
            recover(copy, heartbeat)
        self._forget_end()
        self._applied = applied

    def _update(self, source: FileIO) -> Iterator[int]:
        """Make the mirror equal to ``source``.  Yield each chunk's offset before reading it."""
        size = os.fstat(source.fileno()).st_size
        with open(self.path, "r+b", buffering=0) as file:
            with self._writing():
                file.truncate(size)
            self._forget_end()
            # Allocating these for each chunk can take several times as long as reading them.
            old, new = bytearray(), bytearray()
            for offset, length in split_into_chunks([(0, size)]):
                yield offset
                _read_into(new, source, offset, length)
                _read_into(old, file, offset, length)
                if new == old:
                    continue
                with self._writing():
                    for start, data in _find_differences(old, new):
                        self._write(file, offset + start, data)

    def _write(self, file: FileIO, offset: int, data: bytearray) -> None:
        self._forget(offset, offset + len(data))
        if os.pwrite(file.fileno(), data, offset) < len(data):
            raise UnusableMirror("the disk is full")

    @contextmanager
    def _writing(self) -> Iterator[None]:
        self.verify()
        yield
        # Another program's write could otherwise get the same timestamp.
        backdated = os.lstat(self.path).st_ctime_ns - _BACKDATE_NS
        os.utime(self.path, ns=(backdated, backdated))
        size = self.size
        self._status = os.lstat(self.path)
        if size != self.size:  # a file can grow with zeros where an earlier state had data
            self.written.add(min(size, self.size), max(size, self.size))

    def _forget(self, start: int, end: int) -> None:
        self.written.add(start, end)
        for offset in range(start - start % CHUNK_BYTES, end, CHUNK_BYTES):
            self.digests.pop((offset, CHUNK_BYTES), None)

    def _forget_end(self) -> None:
        """Drop the cached hashes that a change of the mirror's size may have made wrong."""
        self.digests = {
            (offset, length): digest
            for (offset, length), digest in self.digests.items()
            if length == CHUNK_BYTES and offset + length <= self.size
        }


class Mirrors:
    """Creates and deletes the mirrors of a worker's databases, which it knows by their paths."""

    def __init__(self, folder: str, scratch: Scratch) -> None:
        self._folder = folder
        self._scratch = scratch
        self._mirrors: dict[str, Mirror] = {}
        self._is_enabled = True

    def needs_comparison(self, database: str) -> bool:
        return database not in self._mirrors or self._mirrors[database].needs_comparison

    def is_pausing(self, database: str) -> bool:
        """Return whether a mirrored database changed recently, so its patches should stay."""
        return database in self._mirrors and _is_large_and_busy(database, RENEWAL_DELAY_SECONDS)

    def begin_round(self, folders: Iterable[str], interval: float) -> None:
        """Delete the mirrors that are no longer needed, or for which the disk has no room.

        ``folders`` are those of the served vnodes, and ``interval`` is the time between rounds.
        """
        self._is_enabled = interval < IDLE_SECONDS
        prefixes = tuple(folder + os.sep for folder in folders)
        for database, mirror in list(self._mirrors.items()):
            idle_seconds = math.inf if mirror.written.has_patches else IDLE_SECONDS
            if not (database.startswith(prefixes) and _is_large_and_busy(database, idle_seconds)):
                self.discard(database)
        with suppress(OSError):
            while self._mirrors and not self._has_room(0):
                self.discard(next(reversed(self._mirrors)))
        own = {each.path for each in self._mirrors.values()}
        with suppress(OSError):
            for name in os.listdir(self._folder):
                if (path := os.path.join(self._folder, name)) not in own:
                    self._delete(path)  # such as an earlier child's

    def get(self, database: str, size: int) -> Mirror | None:
        """Return a database's mirror, and create it if that is worthwhile.  Raises OSError."""
        mirror = self._mirrors.get(database)
        if mirror is not None and mirror.is_untouched and self._has_room(size - mirror.size):
            return mirror
        self.discard(database)
        if not (self._is_enabled and _is_large_and_busy(database) and self._has_room(size)):
            return None
        with suppress(FileExistsError):
            os.mkdir(self._folder, 0o700)
        mirror = Mirror(os.path.join(self._folder, secrets.token_hex(8)))
        self._mirrors[database] = mirror
        os.link(mirror.path, link := self._scratch.new_path())  # without hard links, fail early
        os.unlink(link)
        with open_live(database) as source:
            mirror.fill(source, self._scratch.heartbeat)
        return mirror

    def discard(self, database: str) -> None:
        if (mirror := self._mirrors.pop(database, None)) is not None:
            self._delete(mirror.path)

    def _delete(self, path: str) -> None:
        with suppress(OSError):
            os.unlink(path)
        self._scratch.heartbeat()

    def _has_room(self, growth: int) -> bool:
        total = sum(each.size for each in self._mirrors.values()) + growth
        free = available_bytes(os.path.dirname(self._folder)) - growth
        return total * FREE_SPACE_DIVISOR <= free


def _is_large_and_busy(database: str, idle_seconds: float = IDLE_SECONDS) -> bool:
    try:
        status = os.lstat(database)
    except OSError:
        return False
    if status.st_size < DATABASE_BYTES_MIN:
        return False
    times = [status.st_mtime]
    with suppress(OSError):
        times.append(os.lstat(f"{database}-wal").st_mtime)
    return any(abs(time.time() - each) < idle_seconds for each in times)


def _read_into(buffer: bytearray, file: FileIO, offset: int, length: int) -> None:
    if len(buffer) != length:
        buffer[:] = bytes(length)
    file.seek(offset)
    count = file.readinto(buffer) or 0
    buffer[count:] = bytes(length - count)


def _find_differences(old: bytearray, new: bytearray) -> Iterator[tuple[int, bytearray]]:
    def differs(start: int) -> bool:
        return not old.startswith(new[start : start + BLOCK_BYTES], start)

    for is_different, run in groupby(range(0, len(new), BLOCK_BYTES), differs):
        if is_different:
            starts = list(run)
            yield starts[0], new[starts[0] : starts[-1] + BLOCK_BYTES]


def _digest_of(log: str, size: int) -> bytes:
    digest = hashlib.sha256()
    with open(log, "rb", buffering=0) as file:
        for offset, length in split_into_chunks([(0, size)]):
            digest.update(os.pread(file.fileno(), length, offset))
    return digest.digest()
