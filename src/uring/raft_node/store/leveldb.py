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
"""The largest size of the memtable.  It is usually flushed much earlier, because writers must wait
if it is full while the previous one is still being flushed."""
MERGED_BYTES = 16 * MIB
"""The size of the values that are merged at once.  LevelDB needs about as much free space."""
SEEKS_AFTER_MISS = 16
"""The keys that are sought directly after a step has missed one, as the next ones are far, too."""
END = b"\xff"
"""Greater than all keys of a data directory."""


class Cursor(Protocol):
    """A raw iterator of plyvel.  Each move raises an error if it has met a damaged block.

    plyvel's ordinary iterators are never used.  If LevelDB finds no key after a damaged block, they
    end without an error, and the keys of that block seem to be missing.
    """

    def valid(self) -> bool: ...
    def key(self) -> bytes: ...
    def value(self) -> bytes: ...
    def seek(self, target: bytes, /) -> None: ...
    def seek_to_last(self) -> None: ...
    def next(self) -> None: ...
    def prev(self) -> None: ...


class Readable(Protocol):
    """A database of plyvel, or a snapshot of it.  The library has no types."""

    def get(self, key: bytes, /, *, verify_checksums: bool) -> bytes | None: ...
    def raw_iterator(
        self, *, verify_checksums: bool, fill_cache: bool
    ) -> AbstractContextManager[Cursor]: ...
    def close(self) -> None: ...


class WriteBatch(Protocol):
    def put(self, key: bytes, value: bytes, /) -> None: ...
    def delete(self, key: bytes, /) -> None: ...


class LevelDB(Readable, Protocol):
    """A database of plyvel."""

    def put(self, key: bytes, value: bytes, /) -> None: ...
    def write_batch(self, *, transaction: bool = False) -> AbstractContextManager[WriteBatch]: ...
    def snapshot(self) -> Readable: ...
    def compact_range(self, *, start: bytes, stop: bytes) -> None: ...
    def approximate_size(self, start: bytes, stop: bytes, /) -> int: ...


def open_database(path: Path, *, create: bool = False) -> LevelDB:
    """Open a LevelDB as it was last flushed, or create it at a path that does not exist.

    Raises :exc:`plyvel.Error`, :exc:`OSError` or
    :exc:`uring.raft_node.store.failures.StoreDamaged`.
    """
    if create:
        path.mkdir(DIRECTORY_MODE, exist_ok=True)  # LevelDB has no option for modes
    # Nothing in LevelDB's write-ahead log is synced.  After a power cut any part of it may be
    # missing, and LevelDB cannot always tell.  The journal has everything that was not flushed.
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
        write_buffer_size=16 * MIB if create else WRITE_BUFFER,  # only for snapshots
        lru_cache_size=32 * MIB,
        bloom_filter_bits=10,
        block_size=1024,  # each read checks a whole block
        compression=None,
    )
    # LevelDB does not sync the name of the new MANIFEST.  A power cut could bring the old one back,
    # and the write-ahead logs of a killed process, which were not synced either.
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
    """Move ``cursor`` to each key from ``start`` up to ``stop``, and yield the key."""
    cursor.seek(start)
    while (key := key_at(cursor)) < stop:
        yield key
        cursor.next()


def seek_all(db: Readable, keys: Iterable[bytes]) -> Iterator[bytes | None]:
    """Yield the values at ascending ``keys``, as :func:`read` does, but with an iterator."""
    with open_cursor(db) as cursor:
        found = b""
        number_to_try = 1
        for number, key in enumerate(keys):
            if b"" < found < key and number >= number_to_try:
                # Keys often follow each other, and a step takes a fifth of the time of a seek.
                cursor.next()
                found = key_at(cursor)
                if found < key:
                    number_to_try = number + SEEKS_AFTER_MISS
            if found < key:  # otherwise, the cursor has already passed this key
                cursor.seek(key)
                found = key_at(cursor)
            yield cursor.value() if found == key else None


def flush(db: LevelDB) -> None:
    """Write everything that was written before to synced tables, and wait for it.

    The flushed data is always a prefix of the batches: LevelDB fills one memtable after the other,
    and never splits a batch between two.
    """
    # Compacting a range without keys flushes the memtable.  Only the next write reports an error.
    db.compact_range(start=b"\xff\xfe", stop=b"\xff\xff")
    with db.write_batch():
        pass


def end_of_part(db: Readable, start: bytes, stop: bytes) -> bytes:
    """Return a later key, up to which there are MERGED_BYTES of values, or ``stop``."""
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
