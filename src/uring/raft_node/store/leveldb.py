"""Opening, reading and flushing LevelDB."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from uring.raft_node.store.file_permissions import DIRECTORY_MODE
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.manifest import find_torn_record

MIB = 1 << 20
WRITE_BUFFER = 128 * MIB
"""The maximum size of LevelDB's memtable. uring normally flushes long before it is full, because
writers block if it fills up while the previous memtable is still being flushed."""
MERGED_BYTES = 16 * MIB
"""The bytes of values compacted in one step.  LevelDB needs about as much free disk space."""
SEEKS_AFTER_MISS = 16
"""After a cursor step fails to reach the wanted key, :func:`seek_all` uses only seeks for this many
keys, because they are probably far apart too."""
END = b"\xff"
"""A sentinel that sorts after every key in the database."""


class Cursor(Protocol):
    """plyvel's raw iterator, which raises an error whenever a move hits a corrupt block.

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
    """The read methods of a plyvel database or snapshot. plyvel has no type annotations."""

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
    def approximate_size(self, start: bytes, stop: bytes, /) -> int: ...


def open_database(path: Path, *, create: bool = False) -> LevelDB:
    """Open a LevelDB database in the state of its last flush, or ``create`` a new one.

    Raises :exc:`plyvel.Error`, :exc:`OSError` or
    :exc:`uring.raft_node.store.failures.StoreDamaged`.
    """
    if create:
        path.mkdir(DIRECTORY_MODE, exist_ok=True)  # LevelDB has no option for file permissions
    # Discard LevelDB's write-ahead log.  It is never synced, so any part of it may be missing after
    # a power cut, and LevelDB cannot always detect that.  Nothing is lost, because uring's own
    # journal has everything that was not flushed.
    for log in path.glob("*.log"):
        log.unlink()
    current = path / "CURRENT"
    for manifest in path.glob("MANIFEST-*"):
        if current.exists() and current.read_bytes() == manifest.name.encode() + b"\n":
            torn = find_torn_record(manifest)
            if torn is not None:
                os.truncate(manifest, torn)
    db: LevelDB = plyvel.DB(
        str(path),
        create_if_missing=create,
        error_if_exists=create,
        paranoid_checks=True,
        # A smaller memtable is used to fill a new database, for example from a snapshot.
        write_buffer_size=16 * MIB if create else WRITE_BUFFER,
        lru_cache_size=32 * MIB,
        bloom_filter_bits=10,
        block_size=1024,  # small, because every read checksums a whole block
        compression=None,
    )
    # LevelDB has switched to a new MANIFEST without syncing the directory.  Without this sync, a
    # power cut could bring back the old MANIFEST, along with the unsynced write-ahead logs that
    # were deleted above.
    sync_directory(path)
    return db


def read(db: Readable, key: bytes) -> bytes | None:
    """Return the value at ``key`` with its block checksum verified, or None."""
    return db.get(key, verify_checksums=True)


def open_cursor(db: Readable, *, fill_cache: bool = True) -> AbstractContextManager[Cursor]:
    """Return a cursor that verifies the checksum of each block."""
    return db.raw_iterator(verify_checksums=True, fill_cache=fill_cache)


def key_at(cursor: Cursor) -> bytes:
    """Return the key at ``cursor``, or :data:`END` if it has passed the last one."""
    return cursor.key() if cursor.valid() else END


def step_back(cursor: Cursor) -> bytes:
    """Move ``cursor`` to the previous key, and return it, or b"" if there is none."""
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
    """Yield the value or None for each of the sorted ``keys``, using one cursor for all."""
    with open_cursor(db) as cursor:
        found = b""
        number_to_try = 1
        for number, key in enumerate(keys):
            if b"" < found < key and number >= number_to_try:
                # Try a step first: keys are often adjacent, and a step costs a fifth of a seek.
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

    If a crash interrupts the flush, a prefix of the written batches survives.  LevelDB fills and
    flushes memtables in order, and never splits a batch between two of them.
    """
    # LevelDB has no flush call, but compacting an empty key range flushes the memtable.  A failure
    # is reported only by the next write, so follow it with an empty batch.
    db.compact_range(start=b"\xff\xfe", stop=b"\xff\xff")
    with db.write_batch():
        pass


def end_of_part(db: Readable, start: bytes, stop: bytes) -> bytes:
    """Return the key that ends about MERGED_BYTES of values from ``start``, at most ``stop``."""
    size = 0
    with open_cursor(db, fill_cache=False) as cursor:
        for key in walk(cursor, start, stop):
            size += len(cursor.value())
            if size >= MERGED_BYTES and key > start:
                return key
    return stop


def sync_directory(path: Path) -> None:
    """Make renames, creations and removals in ``path`` durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
