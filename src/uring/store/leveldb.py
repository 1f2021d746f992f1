"""Opening, reading and flushing LevelDB."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from uring.store.binding import plyvel
from uring.store.manifest import find_torn_record

MIB = 1 << 20
WRITE_BUFFER = 128 * MIB
"""The largest size of the memtable.  It is usually flushed much earlier, because writers must wait
if it is full while the previous one is still being flushed."""
MERGED_BYTES = 16 * MIB
"""The size of the values that are merged at once.  LevelDB needs about as much free space."""


def open_database(path: Path, *, create: bool = False) -> Any:
    """Open a LevelDB as it was last flushed, or create it at a path that does not exist.

    Raises :exc:`plyvel.Error`, :exc:`OSError` or :exc:`uring.store.failures.StoreDamaged`.
    """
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
    db = plyvel.DB(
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


def read(db: Any, key: bytes) -> bytes | None:
    """Return the value at ``key`` with its block checksum verified, or None."""
    value: bytes | None = db.get(key, verify_checksums=True)
    return value


def seek_all(db: Any, keys: Iterable[bytes]) -> Iterator[bytes | None]:
    """Yield the values at ascending ``keys``, as :func:`read` does, but with an iterator."""
    with db.raw_iterator(verify_checksums=True) as items:
        found = b""
        for key in keys:
            if found < key:  # otherwise, the last seek has already passed this key
                items.seek(key)
                found = items.key() if items.valid() else b"\xff"
            yield items.value() if found == key else None


def flush(db: Any) -> None:
    """Write everything that was written before to synced tables, and wait for it.

    What is flushed is always a prefix of the batches: LevelDB fills one memtable after the other,
    and never splits a batch between two.
    """
    # Compacting a range without keys flushes the memtable.  Only the next write reports an error.
    db.compact_range(start=b"\xff\xfe", stop=b"\xff\xff")
    with db.write_batch():
        pass


def end_of_part(db: Any, start: bytes, stop: bytes) -> bytes:
    """Return a later key, up to which there are MERGED_BYTES of values, or ``stop``."""
    size = 0
    with db.iterator(start=start, stop=stop, fill_cache=False) as items:
        for key, value in items:
            size += len(value)
            if size >= MERGED_BYTES and key > start:
                return bytes(key)
    return stop


def sync_directory(path: Path) -> None:
    """Make renames, creations and removals in ``path`` durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
