"""Opening, reading and flushing LevelDB."""

import os
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from shutil import disk_usage
from typing import Protocol

from attrs import define, field

from uring.raft_node.store.file_permissions import DIRECTORY_MODE
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.manifest import find_torn_record
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists, matching

MIB = 1 << 20
WRITE_BUFFER = 128 * MIB
"""The maximum size in bytes of LevelDB's memtable.  A full memtable blocks writers while the
previous memtable is still being flushed, so the node normally flushes long before this limit."""
TABLE_BYTES_MIN, TABLE_BYTES_MAX = 2 * MIB, 32 * MIB
"""The limits on the size of LevelDB's tables; see :func:`table_bytes`."""
OPEN_TABLES = 1000
"""About how many tables LevelDB keeps open.  A read of another one takes four times as long."""
COMPACTED_TABLES = 25
"""The most tables that LevelDB chooses for one compaction, which needs as much free disk space."""
MERGED_TABLES = 8
"""How many tables' worth of values one step of a manual compaction covers.  A step rewrites about
ten tables however little it covers."""
SEEKS_AFTER_MISS = 16
"""The number of keys for which :func:`seek_all` seeks directly, after its shortcut of trying
``cursor.next()`` first has missed.  A miss suggests that the wanted keys are far apart."""
END = b"\xff"
"""A sentinel that sorts after every key in the database."""


class Cursor(Protocol):
    """plyvel's raw iterator, which raises an error whenever it reaches a corrupt block.

    Never use plyvel's ordinary iterators.  If no key follows a corrupt block, they stop without an
    error, so the block's keys would appear not to exist.
    """

    def valid(self) -> bool: ...
    def key(self) -> bytes: ...
    def value(self) -> bytes: ...
    def seek(self, target: bytes, /) -> None: ...
    def seek_to_last(self) -> None: ...
    def next(self) -> None: ...
    def prev(self) -> None: ...


class Readable(Protocol):
    """The read methods of a plyvel database or snapshot, with the annotations that plyvel lacks."""

    def get(self, key: bytes, /, *, verify_checksums: bool) -> bytes | None: ...
    def raw_iterator(
        self, *, verify_checksums: bool, fill_cache: bool
    ) -> AbstractContextManager[Cursor]: ...
    def close(self) -> None: ...


class WriteBatch(Protocol):
    def put(self, key: bytes, value: bytes, /) -> None: ...
    def delete(self, key: bytes, /) -> None: ...


class LevelDB(Readable, Protocol):
    """The methods of a plyvel database that uring uses."""

    def put(self, key: bytes, value: bytes, /) -> None: ...
    def write_batch(self, *, transaction: bool = False) -> AbstractContextManager[WriteBatch]: ...
    def snapshot(self) -> Readable: ...
    def compact_range(self, *, start: bytes, stop: bytes) -> None: ...
    def get_property(self, name: bytes, /) -> bytes: ...
    def approximate_size(self, start: bytes, stop: bytes, /) -> int: ...


@define(eq=False)
class CursorReusingSnapshot:
    """A LevelDB snapshot that reuses its cursors, and keeps them open until it is closed.

    A new cursor's first seek reads one block of each level: the block with the next key, however
    far away that key is.  If the block holds a large value, the seek takes a millisecond instead of
    microseconds.  A cursor that seeks again keeps the blocks that it already has.
    """

    _snapshot: Readable
    _idle: list[Cursor] = field(factory=list, init=False)
    _opened: ExitStack = field(factory=ExitStack, init=False)

    def get(self, key: bytes, /, *, verify_checksums: bool) -> bytes | None:
        return self._snapshot.get(key, verify_checksums=verify_checksums)

    @contextmanager
    def raw_iterator(self, **options: bool) -> Iterator[Cursor]:
        """Lend a cursor, which may be at any position.  ``options`` apply only to a new cursor."""
        if self._idle:
            cursor = self._idle.pop()
        else:
            cursor = self._opened.enter_context(self._snapshot.raw_iterator(**options))
        try:
            yield cursor
        finally:
            self._idle.append(cursor)

    def close(self) -> None:
        self._opened.close()
        self._snapshot.close()


def table_bytes(path: Path) -> int:
    """Return the size of new tables, such that all tables on the disk of ``path`` can be open.

    The disk decides, because the size is fixed while a database is open, however far it grows.
    Small tables suit a small disk, because their compactions need less free space.
    """
    return min(max(disk_usage(path).total // OPEN_TABLES, TABLE_BYTES_MIN), TABLE_BYTES_MAX)


def open_database(path: Path, *, create: bool = False) -> LevelDB:
    """Open a LevelDB database as of its last flush, or make a new one if ``create`` is true.

    Raises :exc:`plyvel.Error`, :exc:`OSError` or :exc:`uring.raft_node.store.failures.StoreDamaged`
    if the database is unreadable or corrupt.
    """
    if create:
        # Create the directory here to make it private.  LevelDB has no option for file permissions.
        path.mkdir(DIRECTORY_MODE, exist_ok=True)
    # Discard LevelDB's write-ahead log.  It is never synced, so any part of it may be missing after
    # a power cut, and LevelDB cannot always detect that.  Nothing is lost, because uring's own
    # journal has everything that was not flushed.
    for log in matching(path, "*.log"):
        log.unlink()
    current = path / "CURRENT"
    for manifest in matching(path, "MANIFEST-*"):
        if exists(current) and current.read_bytes() == manifest.name.encode() + b"\n":
            torn = find_torn_record(manifest)
            if torn is not None:
                os.truncate(manifest, torn)
    table_size = table_bytes(path)
    db: LevelDB = plyvel.DB(
        str(path),
        create_if_missing=create,
        error_if_exists=create,
        paranoid_checks=True,
        # A snapshot fills a new database in key order, so each memtable becomes a final table.
        write_buffer_size=max(16 * MIB, table_size) if create else WRITE_BUFFER,
        max_file_size=table_size,
        lru_cache_size=32 * MIB,
        bloom_filter_bits=10,
        # A read verifies the checksum of a whole block, and a compaction makes a system call for
        # each block that it writes.
        block_size=4096,
        compression=None,
    )
    # Opening made LevelDB switch to a new MANIFEST file, but LevelDB does not sync the directory.
    # Without this sync, a power cut could bring back the old MANIFEST, along with the unsynced
    # write-ahead logs that were deleted above.
    sync_directory(path)
    return db


def read(db: Readable, key: bytes) -> bytes | None:
    """Return the value at ``key``, or None.  The read verifies the block's checksum."""
    return db.get(key, verify_checksums=True)


def open_cursor(db: Readable, *, fill_cache: bool = True) -> AbstractContextManager[Cursor]:
    """Return a cursor that verifies the checksum of each block."""
    return db.raw_iterator(verify_checksums=True, fill_cache=fill_cache)


def key_at(cursor: Cursor) -> bytes:
    """Return the key at ``cursor``, or :data:`END` if the cursor is past the last key."""
    return cursor.key() if cursor.valid() else END


def step_back(cursor: Cursor) -> bytes:
    """Move ``cursor`` to the previous key and return that key, or b"" if there is none."""
    if cursor.valid():
        cursor.prev()
    else:
        cursor.seek_to_last()
    return cursor.key() if cursor.valid() else b""


def walk(cursor: Cursor, start: bytes, stop: bytes) -> Iterator[bytes]:
    """Move ``cursor`` through the keys with ``start <= key < stop``, yielding each key."""
    cursor.seek(start)
    while (key := key_at(cursor)) < stop:
        yield key
        cursor.next()


def seek_all(db: Readable, keys: Iterable[bytes]) -> Iterator[bytes | None]:
    """Yield the value of each of the sorted ``keys``, or None for a missing key.

    All keys are read with the same cursor.
    """
    with open_cursor(db) as cursor:
        found = b""
        number_to_try = 1
        for number, key in enumerate(keys):
            if b"" < found < key and number >= number_to_try:
                # Try next() before seeking, because keys are often adjacent and next() is five
                # times as fast.
                cursor.next()
                found = key_at(cursor)
                if found < key:
                    number_to_try = number + SEEKS_AFTER_MISS
            if found < key:  # otherwise the cursor is already at or past this key
                cursor.seek(key)
                found = key_at(cursor)
            yield cursor.value() if found == key else None


def flush(db: LevelDB) -> None:
    """Make all earlier writes durable by flushing the memtable, and block until that is done.

    If a crash interrupts the flush, the batches up to some point survive and all later batches are
    lost.  This holds because LevelDB flushes memtables in order, and never splits a batch between
    two memtables.
    """
    # LevelDB has no flush call, but compacting an empty key range flushes the memtable.  Only the
    # next write reports whether the flush failed, so write an empty batch afterwards.
    db.compact_range(start=b"\xff\xfe", stop=b"\xff\xff")
    with db.write_batch():
        pass


def end_of_part(db: Readable, start: bytes, stop: bytes, size: int) -> bytes:
    """Return the end of a key range that begins at ``start`` and holds about ``size`` bytes.

    The result is never greater than ``stop``.
    """
    with open_cursor(db, fill_cache=False) as cursor:
        for key in walk(cursor, start, stop):
            size -= len(key) + len(cursor.value())
            if size <= 0 and key > start:
                return key
    return stop
