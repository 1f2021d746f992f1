"""The value log: files for the values of keys that are only appended.

LevelDB writes a value again each time that it merges tables.  So appended values are written once,
to files below ``db/``, and LevelDB has only pointers to them.  The name of a file is its first key.

After a power cut, LevelDB must not have a pointer to a missing value.  So the files are synced
before each flush of LevelDB.  While a flush begins, new values are stored in LevelDB itself,
or synced at once if they are large.
"""

from __future__ import annotations

import os
import struct
import weakref
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Protocol, TypeAlias

from attrs import define, field
from zlib_ng.zlib_ng import crc32

from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.leveldb import (
    WRITE_BUFFER,
    Readable,
    open_cursor,
    step_back,
    sync_directory,
)
from uring.raft_node.store.records import APPENDED, APPENDED_END
from uring.raft_node.store.state_cache import RECORD_OVERHEAD

FILE_BYTES = 16 << 20
"""After a flush, a new file is begun if the last one has at least this size."""
SMALL_FILE_BYTES, SMALL_FILES = 1 << 20, 8
"""A short log has smaller files, from this size on, and about so many.  Space is released only in
whole files, so a single one would let the log grow to several times its needed size."""
UNFLUSHED_BYTES = WRITE_BUFFER // 2
"""The size of the changes since the last flush above which LevelDB should be flushed."""
INLINE_BYTES = 4 << 20
"""The limit for the values of one batch that are stored in LevelDB.  It would keep several copies
of them in memory, and read a whole value again with each small key in the same block."""
WRITE_BYTES = 1 << 20
"""Values are joined up to this size.  The disk gets a very large value in such parts, one
after the other, because the journal's syncs wait for everything that it has been given.  malloc
would get new pages from the kernel for each part of 2 MiB or more."""
SUFFIX = ".values"
MARK = b"\xff"
"""The first byte of a pointer.  No appended value begins with it."""
_POINTER = struct.Struct(">cQII")
"""The mark, and the offset, the length and the CRC-32 of a value."""


class Pieces(Protocol):
    """A value that is produced while it is written, in any thread and any number of times."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __bytes__(self) -> bytes: ...


Value: TypeAlias = bytes | Pieces


def pieces_of(value: Value) -> Iterator[bytes]:
    return iter((value,) if isinstance(value, bytes) else value)


class ValueFile:
    """A file, which is closed when neither the log nor a view needs it any more."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.first = bytes.fromhex(path.name.removesuffix(SUFFIX))
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
        self.size = os.fstat(self._descriptor).st_size
        self.synced = self.size or -1  # -1: neither the name nor the content is synced
        weakref.finalize(self, os.close, self._descriptor).atexit = False

    def append(self, data: bytes) -> None:
        end = self.size + len(data)
        while self.size < end:
            self.size += os.pwrite(self._descriptor, data[self.size - end :], self.size)
        # This starts the writeback.  A sync of all values at once would delay the journal's syncs.
        os.posix_fadvise(self._descriptor, end - len(data), 0, os.POSIX_FADV_DONTNEED)

    def wait_for_disk(self) -> None:
        """Wait until the content is written.  Only :meth:`sync` also makes the name durable."""
        os.fdatasync(self._descriptor)

    def sync(self) -> None:
        size = self.size
        if self.synced < size:
            os.fdatasync(self._descriptor)
            if self.synced < 0:
                sync_directory(self.path.parent)
            self.synced = size

    def read(self, pointer: bytes) -> bytes:
        """Return the value that ``pointer`` stands for.  Raises :exc:`StoreDamaged`."""
        _, offset, length, checksum = _POINTER.unpack(pointer)
        value = os.pread(self._descriptor, length, offset)
        if crc32(value) != checksum:
            raise StoreDamaged(f"{self.path.name}: the value at {offset} is damaged")
        return value


Files = tuple[ValueFile, ...]  # in the order of their keys


@define(eq=False)
class ValueLog:
    """The files of an open database.  Only one thread at a time may change them."""

    _path: Path
    files: Files
    _unflushed: int = field(default=0, init=False)
    """The size of the changes that LevelDB has received since the last flush."""
    _flushing: int = field(default=0, init=False)
    """The value of ``_unflushed`` when the present flush began."""
    _logs: set[Path] | None = field(default=None, init=False)
    """LevelDB's logs when the present flush began; None if it does not affect new values."""

    @property
    def wants_flush(self) -> bool:
        """Whether LevelDB should be flushed, before it does so itself, or a sync takes too long."""
        unsynced = self.files[-1].size - self.files[-1].synced
        return self._unflushed > UNFLUSHED_BYTES or unsynced > 2 * UNFLUSHED_BYTES

    def store(self, values: Mapping[bytes, Value], size: int) -> Iterable[tuple[bytes, bytes]]:
        """Write the values of appended keys; return what LevelDB must store under these keys.

        ``size`` is the size of all other changes in the same batch.
        """
        if self._logs is not None and not self._logs.issuperset(self._path.glob("*.log")):
            self._logs = None  # the flush does not contain what LevelDB writes to a new log
        last_resort = UNFLUSHED_BYTES * 3 // 2  # LevelDB flushes by itself later
        may_be_flushed = self._logs is not None or self._unflushed > last_resort
        stored: list[tuple[bytes, bytes]] = []
        if may_be_flushed and (inline := sum(map(len, values.values()))) <= INLINE_BYTES:
            size += inline
            stored = [(key, bytes(value)) for key, value in values.items()]
        elif values:
            stored = self._append(values)
            if may_be_flushed:
                self.sync()
        self._unflushed += size + len(values) * RECORD_OVERHEAD
        if self._unflushed > last_resort:
            self.sync()
        return stored

    def _append(self, values: Mapping[bytes, Value]) -> list[tuple[bytes, bytes]]:
        last = self.files[-1]
        share = sum(file.size for file in self.files) // SMALL_FILES
        if last.synced == last.size >= min(FILE_BYTES, max(SMALL_FILE_BYTES, share)):
            last = ValueFile(self._path / f"{next(iter(values)).hex()}{SUFFIX}")
            self.files = (*self.files, last)
        pointers = []
        joined = list[bytes]()
        offset = last.size
        for key, value in values.items():
            start = offset
            checksum = 0
            for piece in pieces_of(value):
                if offset - last.size >= WRITE_BYTES:
                    last.append(b"".join(joined))
                    joined.clear()
                    if not isinstance(value, bytes):
                        last.wait_for_disk()
                joined.append(piece)
                offset += len(piece)
                checksum = crc32(piece, checksum)
            pointers.append((key, _POINTER.pack(MARK, start, offset - start, checksum)))
        last.append(b"".join(joined))
        return pointers

    def sync(self) -> None:
        """Make all values durable."""
        self.files[-1].sync()  # the others are synced already

    def begin_flush(self) -> None:
        """Store new values in LevelDB until it has begun the flush.  A :meth:`sync` must follow."""
        self._logs = set(self._path.glob("*.log"))
        self._flushing = self._unflushed

    def end_flush(self, deleted: bytes) -> Files:
        """Return the files whose keys are all lower than ``deleted``, which must be removed."""
        self._logs = None
        self._unflushed -= self._flushing
        count = max(0, bisect_right(self.files, deleted, key=lambda file: file.first) - 1)
        removed = self.files[:count]
        self.files = self.files[count:]
        return removed


def open_values(path: Path, db: Readable) -> ValueLog:
    """Open the value log of a database that was just opened.

    Remove the files that begin after the newest key, because a crash has undone their changes.
    Raises :exc:`StoreDamaged`, :exc:`OSError`.
    """
    key, value = _newest(db)
    files = []
    for name in sorted(path.glob(f"*{SUFFIX}")):
        file = ValueFile(name)
        if file.first > key[1:]:
            name.unlink()
        else:
            files.append(file)
    if not files:  # the first file begins before all keys
        files.append(ValueFile(path / f"{APPENDED[1:].hex()}{SUFFIX}"))
    resolve(tuple(files), key, value)  # to find out whether the newest file is complete
    return ValueLog(path, tuple(files))


def _newest(db: Readable) -> tuple[bytes, bytes]:
    """Return the last appended key and what LevelDB has under it; both are empty if there is none.

    Checksums are verified, because a damaged key would have files removed that are still needed.
    """
    with open_cursor(db) as cursor:
        cursor.seek(APPENDED_END)
        key = step_back(cursor)
        return (key, cursor.value()) if key.startswith(APPENDED) else (b"", b"")


def resolve(files: Files, key: bytes, value: bytes) -> bytes:
    """Return the value under ``key``; ``value`` is the value itself, or a pointer to it."""
    if not value.startswith(MARK) or not key.startswith(APPENDED):
        return value
    place = bisect_right(files, key[1:], key=lambda file: file.first) - 1
    if place < 0:
        raise StoreDamaged(f"the file with the value of {key[1:]!r} is missing")
    return files[place].read(value)
