"""The value log: separate files for the values of append-only keys.

LevelDB rewrites a value every time it compacts the table that holds it.  To avoid that cost, the
values of append-only keys are written once, to files in ``db/``, and LevelDB stores only pointers
to them.  Each file is named after its first key.

A pointer must never become durable before its value, or a power cut would leave the pointer
dangling.  The files are therefore synced before each LevelDB flush.  A value that arrives after
that sync, but before the flush starts, would still have its pointer flushed.  Such a value is
stored in LevelDB itself instead or, if it is large, is appended to a file and synced immediately.

Once all the changes in a file have been compacted, the next flush deletes the file.
"""

import os
import struct
import weakref
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Protocol

from attrs import define, field
from zlib_ng.zlib_ng import crc32

from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.leveldb import WRITE_BUFFER, Readable, open_cursor, step_back
from uring.raft_node.store.records import APPENDED, APPENDED_END
from uring.raft_node.store.state_cache import RECORD_OVERHEAD
from uring.utils.system.durable_files import drop_cache, sync_data, sync_directory
from uring.utils.system.file_checks import matching

FILE_BYTES = 16 << 20
"""Once a value file has this many bytes, a new file is started after the next flush."""
SMALL_FILE_BYTES = 1 << 20
"""The minimum size in bytes that a value file must reach before a new file is started."""
SMALL_FILES = 8
"""The approximate number of files for a value log that is too small to fill them to FILE_BYTES.

Space is reclaimed only by deleting whole files.  If a small log were kept in a single file, most of
that file could be obsolete values.
"""
UNFLUSHED_BYTES = WRITE_BUFFER // 2
"""LevelDB should be flushed once this many bytes were written to it since the last flush."""
INLINE_BYTES = 4 << 20
"""The maximum total size of the values that one batch stores directly in LevelDB, instead of in the
value log.  Large values are costly in LevelDB: it keeps several copies in memory, and rereads a
whole value whenever a small key in the same block is read."""
WRITE_BYTES = 1 << 20
"""The approximate size in bytes of each write to a value file.

Small values are combined into writes of this size.  A very large value is written and synced in
parts of this size, so that it does not fill the disk's queue and stall the Raft log's syncs.  Keep
the size below 2 MiB, because malloc requests fresh pages from the kernel for larger buffers.
"""
SUFFIX = ".values"
MARK = b"\xff"
"""The first byte of a pointer into the value log.  It distinguishes pointers from values stored in
LevelDB itself, so the values of append-only keys must not start with it."""
_POINTER = struct.Struct(">cQII")
"""The layout of a pointer: MARK, then the value's offset, length and CRC-32."""


class Pieces(Protocol):
    """A large value that is generated piece by piece while it is being written.

    It must be safe to iterate over it from any thread, and more than once.
    """

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __bytes__(self) -> bytes: ...


type Value = bytes | Pieces


def pieces_of(value: Value) -> Iterator[bytes]:
    return iter((value,) if isinstance(value, bytes) else value)


class ValueFile:
    """One file of the value log.  It is closed when this object is garbage collected."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.first = bytes.fromhex(path.name.removesuffix(SUFFIX))
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
        self.size = os.fstat(self._descriptor).st_size
        # The number of bytes that are durable, or -1 if even the file's name is not durable yet.
        self.synced = self.size or -1
        weakref.finalize(self, os.close, self._descriptor).atexit = False

    def is_in_place(self) -> bool:
        """Return whether the path still leads to the file that is open."""
        return os.path.samefile(self.path, self._descriptor)

    def append(self, data: bytes) -> None:
        end = self.size + len(data)
        while self.size < end:
            self.size += os.pwrite(self._descriptor, data[self.size - end :], self.size)
        # Make the kernel start writing the data now.  If dirty pages piled up until the next sync,
        # writing them all together would delay the journal's syncs.
        drop_cache(self._descriptor, end - len(data))

    def wait_for_disk(self) -> None:
        """Sync the file's contents.  Unlike :meth:`sync`, do not sync its directory."""
        sync_data(self._descriptor)

    def sync(self) -> None:
        size = self.size
        if self.synced < size:
            sync_data(self._descriptor)
            if self.synced < 0:
                sync_directory(self.path.parent)
            self.synced = size

    def read(self, pointer: bytes) -> bytes:
        """Return the value at ``pointer``.  Raises :exc:`StoreDamaged` on a checksum mismatch."""
        _, offset, length, checksum = _POINTER.unpack(pointer)
        value = os.pread(self._descriptor, length, offset)
        if crc32(value) != checksum:
            raise StoreDamaged(f"{self.path.name}: the value at {offset} is damaged")
        return value


Files = tuple[ValueFile, ...]  # sorted by first key


@define(eq=False)
class ValueLog:
    """The value files of an open database.  Only one thread at a time may modify them."""

    _path: Path
    files: Files
    _unflushed: int = field(default=0, init=False)
    """The number of bytes written to LevelDB since the last flush."""
    _flushing: int = field(default=0, init=False)
    """The value of ``_unflushed`` when the running flush began."""
    _logs: set[Path] | None = field(default=None, init=False)
    """The paths of LevelDB's write-ahead logs at the last :meth:`begin_flush`, used to detect when
    the flush really starts: LevelDB then creates a new log.  Until then, new writes may become part
    of the flush.  None if no flush is about to start."""

    @property
    def wants_flush(self) -> bool:
        """Whether it is time to flush LevelDB.

        If the flush is delayed further, LevelDB may flush on its own, or syncing the value log may
        take too long.
        """
        unsynced = self.files[-1].size - self.files[-1].synced
        return self._unflushed > UNFLUSHED_BYTES or unsynced > 2 * UNFLUSHED_BYTES

    @property
    def may_flush_by_itself(self) -> bool:
        """Whether so much is unflushed that LevelDB's memtable may be full, or soon will be."""
        return self._unflushed > UNFLUSHED_BYTES * 3 // 2

    def store(self, values: Mapping[bytes, Value], size: int) -> Iterable[tuple[bytes, bytes]]:
        """Store values of append-only keys, and return the items to write to LevelDB for them.

        Each item holds either a pointer into the value log or the value itself.  ``size`` is the
        size in bytes of the other changes in the same LevelDB batch.
        """
        if self._logs is not None and not self._logs.issuperset(self._path.glob("*.log")):
            # A new write-ahead log shows that LevelDB has started the flush, so the flush cannot
            # include this batch.
            self._logs = None
        may_be_flushed = self._logs is not None or self.may_flush_by_itself
        stored: list[tuple[bytes, bytes]] = []
        if may_be_flushed and (inline := sum(map(len, values.values()))) <= INLINE_BYTES:
            size += inline
            stored = [(key, bytes(value)) for key, value in values.items()]
        elif values:
            stored = self._append(values)
            if may_be_flushed:
                self.sync()
        self._unflushed += size + len(values) * RECORD_OVERHEAD
        if self.may_flush_by_itself:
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
        # Only the last file can be unsynced, because a new file is started only after a sync.
        self.files[-1].sync()

    def begin_flush(self) -> None:
        """Prepare for a LevelDB flush.  The caller must call :meth:`sync` next.

        From now until LevelDB starts the flush, :meth:`store` leaves no new value unsynced.
        """
        self._logs = set(self._path.glob("*.log"))
        self._flushing = self._unflushed

    def end_flush(self, deleted: bytes) -> Files:
        """Finish a flush, and return the files that the caller must remove from disk.

        ``deleted`` is the key before which all append-only keys have been deleted.  A file is
        obsolete if it holds only the values of such keys.
        """
        self._logs = None
        self._unflushed -= self._flushing
        count = max(0, bisect_right(self.files, deleted, key=lambda file: file.first) - 1)
        removed = self.files[:count]
        self.files = self.files[count:]
        return removed


def open_values(path: Path, db: Readable) -> ValueLog:
    """Open the value log of a database that was just opened.

    A file is removed if its first key sorts after LevelDB's newest append-only key, because a crash
    has then lost all pointers into that file.  Raises :exc:`StoreDamaged` if the newest value is
    missing or corrupt, or :exc:`OSError` on a disk error.
    """
    key, value = _newest(db)
    files = []
    for name in sorted(matching(path, f"*{SUFFIX}")):
        file = ValueFile(name)
        if file.first > key[1:]:
            name.unlink()
        else:
            files.append(file)
    if not files:  # name the first file so that it sorts before every key
        files.append(ValueFile(path / f"{APPENDED[1:].hex()}{SUFFIX}"))
    # Read the newest value as a check.  This raises StoreDamaged if its file is truncated.
    resolve(tuple(files), key, value)
    return ValueLog(path, tuple(files))


def _newest(db: Readable) -> tuple[bytes, bytes]:
    """Return the last append-only key and its LevelDB value, or empty strings if there is none.

    The read verifies checksums, because a corrupt key would make the caller delete files that are
    still needed.
    """
    with open_cursor(db) as cursor:
        cursor.seek(APPENDED_END)
        key = step_back(cursor)
        return (key, cursor.value()) if key.startswith(APPENDED) else (b"", b"")


def resolve(files: Files, key: bytes, value: bytes) -> bytes:
    """Return the actual value of ``key``, given the ``value`` that LevelDB holds for it.

    If ``value`` is a pointer, the actual value is read from the value log's ``files``.
    """
    if not value.startswith(MARK) or not key.startswith(APPENDED):
        return value
    place = bisect_right(files, key[1:], key=lambda file: file.first) - 1
    if place < 0:
        raise StoreDamaged(f"the file with the value of {key[1:]!r} is missing")
    return files[place].read(value)
