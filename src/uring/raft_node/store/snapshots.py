"""Raft snapshots of the state: reading them in chunks, receiving them, and installing them.

A snapshot is received into a new database, ``db.new``, and installed by renaming directories.

A chunk is a sequence of records.  Each record has the key's length and the value's length (4 bytes
each), then the key and the value.  A snapshot's digest is the SHA-256 of all its records, so it
does not depend on how they are split into chunks.

The new database has no value log, and the previous one, ``db.old``, is deleted after the renames.
"""

from __future__ import annotations

import hashlib
import heapq
import shutil
import struct
from collections.abc import Iterator, Mapping
from itertools import chain
from pathlib import Path

from attrs import define, field, frozen

from uring.raft_node.raft.types import SnapshotMeta
from uring.raft_node.store.failures import Health, StoreDamaged
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.leveldb import LevelDB, flush, open_cursor, open_database, read, walk
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.overlay import Item
from uring.raft_node.store.records import (
    CHECKPOINT,
    COVERED,
    DATA,
    FORMAT,
    FORMAT_VERSION,
    IDENTITY,
    INSTALLED,
    SNAPSHOT_END,
    SNAPSHOT_START,
    Checkpoint,
    Covered,
    encode,
    load,
)
from uring.raft_node.store.value_log import resolve
from uring.raft_node.store.view import StateView
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists

DATABASE = "db"
DATABASE_NEW = "db.new"
DATABASE_OLD = "db.old"

_LENGTHS = struct.Struct(">II")


@frozen
class SnapshotSummary:
    """A snapshot's record count, total size and SHA-256, which the receiver verifies."""

    count: int
    length: int
    digest: bytes


class SnapshotRejected(Exception):
    """A received snapshot is incomplete or invalid.  The node keeps its current state."""


@define(eq=False)
class _Tally:
    count: int = 0
    length: int = 0
    _hash: hashlib._Hash = field(factory=hashlib.sha256, init=False)

    def add(self, records: bytes, count: int) -> None:
        """Count and hash ``records``, which is the concatenation of ``count`` records.

        Records are hashed in bulk, because each call to the hash can release the GIL.
        """
        self.count += count
        self.length += len(records)
        self._hash.update(records)

    def summary(self) -> SnapshotSummary:
        return SnapshotSummary(self.count, self.length, self._hash.digest())


@define(eq=False)
class SnapshotReader(StateView):
    """Reads a snapshot of the state, as of one applied index, in chunks.

    The reader can be used from any thread.  Reads raise :exc:`RuntimeError` once this node has
    installed another snapshot.
    """

    meta: SnapshotMeta
    _skipped: tuple[bytes, bytes]
    """The start (inclusive) and end (exclusive) of the key range that the snapshot omits."""
    _replaced: dict[bytes, bytes | None] = field(factory=dict, init=False)
    _tally: _Tally = field(factory=_Tally, init=False)
    _frontier: bytes = field(default=SNAPSHOT_START, init=False)
    _ended: bool = field(default=False, init=False)

    def select(self, skipped: tuple[bytes, bytes], replaced: Mapping[bytes, bytes | None]) -> None:
        """Change what the snapshot contains.  Call this before reading the first chunk.

        ``skipped`` is the key range to omit.  ``replaced`` overrides the values of single keys.  A
        value of None omits the key.
        """
        self._skipped = DATA + skipped[0], DATA + skipped[1]
        self._replaced = {DATA + key: value for key, value in sorted(replaced.items())}

    def read(self, from_key: bytes, max_bytes: int) -> tuple[bytes, bytes | None]:
        """Return the chunk that starts at ``from_key``, and the key at which the next one starts.

        The next key is None after the last chunk.  ``from_key`` is b"" for the first chunk, and
        otherwise a key that was returned earlier, possibly by another reader of the same snapshot
        (even on a previous leader).  A chunk can be read more than once.  It has at most
        ``max_bytes``, except that its first record is always included.

        Raises :exc:`ValueError` for a key outside the snapshot, or :exc:`StoreFailed` on a disk
        error.
        """
        start = from_key or SNAPSHOT_START
        if not SNAPSHOT_START <= start <= SNAPSHOT_END:
            raise ValueError("no position of this snapshot")
        self._advance(start, max_bytes)
        chunk, following = self._collect(start, max_bytes)
        if following is None:
            self._ended = True
        return chunk, following

    def _advance(self, position: bytes, max_bytes: int) -> None:
        """Hash any unread records before ``position``.

        A resumed transfer starts in the middle of the snapshot, but the digest must still cover all
        records.
        """
        following: bytes | None = self._frontier
        while following is not None and self._frontier < position:
            _, following = self._collect(self._frontier, max_bytes)

    def _collect(self, start: bytes, max_bytes: int) -> tuple[bytes, bytes | None]:
        records: list[bytes] = []
        size = 0
        new = 0
        following = start
        is_last = True
        for key, value in self._items(start):
            size += _LENGTHS.size + len(key) + len(value)
            if records and size > max_bytes:
                is_last = False
                break
            records.append(_LENGTHS.pack(len(key), len(value)) + key + value)
            following = key + b"\x00"
            new += key >= self._frontier
        if new:
            self._tally.add(b"".join(records[-new:]), new)
            self._frontier = following
        return b"".join(records), None if is_last else following

    def _items(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records from ``start`` on.

        The view's locks are held until the iterator is exhausted or dropped.
        """
        replaced = self._replaced.items()
        added = [(key, value) for key, value in replaced if key >= start and value is not None]
        return heapq.merge(added, self._stored(start)) if added else self._stored(start)

    def _stored(self, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        skipped, end = self._skipped
        with self._reading() as source, open_cursor(source.db, fill_cache=False) as cursor:
            before = walk(cursor, start, skipped)
            for key in chain(before, walk(cursor, max(start, end), SNAPSHOT_END)):
                if key not in self._replaced:
                    yield key, resolve(source.files, key, cursor.value())

    def summary(self) -> SnapshotSummary:
        """Return the snapshot's record count, size and digest.

        Raises :exc:`ValueError` if the last chunk has not been read yet.
        """
        if not self._ended:
            raise ValueError("the snapshot was not read to its end")
        return self._tally.summary()


@define(eq=False)
class SnapshotWriter:
    """Builds ``db.new/`` from received chunks.  All methods must be called in a disk thread."""

    _directory: Path
    _health: Health
    place: tuple[int, int] = field(default=(0, 0), init=False)
    """The snapshot's index and term.  Set by :meth:`finish`."""
    finished: bool = field(default=False, init=False)
    _db: LevelDB | None = field(default=None, init=False)
    """The database in ``db.new/``, or None until the first chunk is written."""
    _tally: _Tally = field(factory=_Tally, init=False)
    _last: bytes = field(default=b"", init=False)
    _accepted: list[Item] = field(factory=list, init=False)
    """The keys and values that :meth:`accept` has buffered, but that are not in the
    database yet."""

    @property
    def position(self) -> bytes:
        """The key at which the sender must start the next chunk."""
        return self._last + b"\x00" if self._last else b""

    def write(self, chunk: bytes) -> None:
        """Validate a chunk and write it; see :meth:`accept` and :meth:`write_accepted`."""
        self.accept(chunk)
        self.write_accepted()

    def accept(self, chunk: bytes) -> None:
        """Validate a chunk and buffer it in memory.

        Raises :exc:`SnapshotRejected` if the chunk is truncated or its keys are out of order.
        """
        items = split_chunk(chunk)
        for key, _ in items:
            if not max(self._last, SNAPSHOT_START) <= key < SNAPSHOT_END or key == self._last:
                raise SnapshotRejected(f"key {key[:40]!r} is out of order")
            self._last = key
        self._tally.add(chunk, len(items))
        self._accepted += items

    def write_accepted(self) -> None:
        """Write the buffered chunks to ``db.new/``.  Raises :exc:`StoreFailed` on a disk error."""
        if self._accepted:
            with self._health, self._open().write_batch(transaction=True) as batch:
                for key, value in self._accepted:
                    batch.put(key, value)
            self._accepted = []

    def finish(self, expected: SnapshotSummary, meta: SnapshotMeta) -> None:
        """Verify the received snapshot against ``expected`` and ``meta``, and make it durable.

        If the snapshot does not match, remove it and raise :exc:`SnapshotRejected`.  Raises
        :exc:`StoreFailed` on a disk error.
        """
        self.write_accepted()
        with self._health:
            covered = load(self._open(), COVERED, Covered) or Covered()
            self.place = covered.index, covered.term
        if self._tally.summary() != expected:
            self.abort()
            raise SnapshotRejected("the snapshot received is not the one that was sent")
        if self.place != (meta.index, meta.term):
            self.abort()
            raise SnapshotRejected(
                f"the snapshot is of index {self.place[0]} (term {self.place[1]}), "
                f"not of {meta.index} (term {meta.term})"
            )
        with self._health:
            flush(self._open())
        self.finished = True

    def complete(self, identity: Identity, checkpoint: Checkpoint) -> None:
        """Add this node's own metadata to the new database, so that it can replace the old one."""
        with self._health:
            db = self._open()
            complete(db, identity, checkpoint, self.place)
            db.close()
            sync_directory(self._directory)

    def abort(self) -> None:
        """Remove the received snapshot."""
        if self._db is not None:
            self._db.close()
            shutil.rmtree(self._directory / DATABASE_NEW, ignore_errors=True)
        self.finished = False

    def _open(self) -> LevelDB:
        """Return the new database, creating it on the first call."""
        if self._db is None:
            path = self._directory / DATABASE_NEW
            if exists(path):
                shutil.rmtree(path)
            self._db = open_database(path, create=True)
        return self._db


def split_chunk(chunk: bytes) -> list[Item]:
    """Return the key and the value of every record of a chunk."""
    found = []
    start = 0
    while start < len(chunk):
        key_start = start + _LENGTHS.size
        if key_start > len(chunk):
            raise SnapshotRejected("a chunk ends inside a record")
        key_length, value_length = _LENGTHS.unpack_from(chunk, start)
        value_start = key_start + key_length
        end = value_start + value_length
        if end > len(chunk):
            raise SnapshotRejected("a chunk ends inside a record")
        found.append((chunk[key_start:value_start], chunk[value_start:end]))
        start = end
    return found


def complete(
    db: LevelDB, identity: Identity, checkpoint: Checkpoint, place: tuple[int, int] = (0, 0)
) -> None:
    """Write the metadata records that mark a new database as complete, and flush the database.

    LevelDB makes batches durable in order, and these records are the last batch.  If they exist
    after a crash, all other data therefore exists too.
    """
    with db.write_batch(transaction=True) as batch:
        batch.put(FORMAT, encode(FORMAT, FORMAT_VERSION))
        batch.put(IDENTITY, encode(IDENTITY, identity))
        batch.put(CHECKPOINT, encode(CHECKPOINT, checkpoint))
        batch.put(INSTALLED, encode(INSTALLED, place))
    flush(db)


def swap_in(directory: Path) -> None:
    """Rename ``db`` to ``db.old``, and the completed ``db.new`` to ``db``."""
    old = directory / DATABASE_OLD
    if exists(old):
        shutil.rmtree(old)
    (directory / DATABASE).rename(old)
    (directory / DATABASE_NEW).rename(directory / DATABASE)
    sync_directory(directory)


def repair(directory: Path) -> None:
    """Finish or roll back a :func:`swap_in` that a crash interrupted.

    Raises :exc:`StoreDamaged` if neither the old nor a complete new database exists.
    """
    state, new, old = (directory / name for name in (DATABASE, DATABASE_NEW, DATABASE_OLD))
    # The previous process may have been killed before it synced its renames.  Sync the directory
    # now.  Otherwise a power cut could undo the renames after this process has written log entries
    # that depend on them.
    sync_directory(directory)
    if exists(state):
        # Remove the leftover db.new now: opening the database may need the disk space.
        shutil.rmtree(new, ignore_errors=True)
        return
    if exists(new) and _is_complete(new):
        new.rename(state)
    elif exists(old):
        old.rename(state)
    else:
        raise StoreDamaged("the directory db is missing")
    sync_directory(directory)


def _is_complete(path: Path) -> bool:
    try:
        db = open_database(path)
    except plyvel.Error, StoreDamaged, OSError:
        return False
    try:
        return read(db, INSTALLED) is not None
    finally:
        db.close()


def remove_leftovers(directory: Path) -> None:
    """Remove the temporary directories of a finished or abandoned snapshot installation."""
    for name in (DATABASE_NEW, DATABASE_OLD):
        shutil.rmtree(directory / name, ignore_errors=True)
    sync_directory(directory)
