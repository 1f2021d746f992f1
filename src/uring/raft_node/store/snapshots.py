"""Raft snapshots of the state: reading them in chunks, receiving them, and installing them.

A snapshot is received into a new database, ``db.new``, and installed by renaming directories.

A chunk is a sequence of records.  Each record has the key's length and the value's length (4 bytes
each), then the key and the value.  A snapshot's digest is the SHA-256 of all its records, so it
does not depend on how they are split into chunks.

The new database has no value log, and the previous one, ``db.old``, is deleted after the renames.
"""

import shutil
import struct
from bisect import bisect_left
from collections.abc import Mapping
from contextlib import closing
from operator import lt
from pathlib import Path

from attrs import define, field, frozen

from uring.raft_node.raft.types import SnapshotMeta
from uring.raft_node.store.background_hash import BackgroundHash
from uring.raft_node.store.failures import Health, StoreDamaged
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.leveldb import (
    Cursor,
    LevelDB,
    flush,
    open_cursor,
    open_database,
    read,
    walk,
)
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.records import (
    APPENDED_END,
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
from uring.raft_node.store.value_log import Files, resolve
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
    _hash: BackgroundHash = field(factory=BackgroundHash, init=False)

    def add(self, records: bytes, count: int) -> None:
        """Count and hash ``records``, which is the concatenation of ``count`` records."""
        self.count += count
        self.length += len(records)
        self._hash.update(records)

    def summary(self) -> SnapshotSummary:
        return SnapshotSummary(self.count, self.length, self._hash.digest())


@define(eq=False)
class _Chunk:
    """A chunk that is being built."""

    room: int
    """The bytes that can still be added.  It is negative once a record did not fit."""
    parts: list[bytes] = field(factory=list, init=False)
    """The lengths, the key and the value of each record."""

    def add(self, key: bytes, value: bytes) -> None:
        self.room -= _LENGTHS.size + len(key) + len(value)
        if self.room >= 0 or not self.parts:
            self.parts += _LENGTHS.pack(len(key), len(value)), key, value

    def copy(self, cursor: Cursor, files: Files, start: bytes, stop: bytes) -> None:
        """Add the stored records with ``start <= key < stop``, while they fit."""
        if start >= stop or self.room < 0:
            return
        for key in walk(cursor, start, stop):
            value = cursor.value()
            # Only append-only keys can point into the value log.
            self.add(key, resolve(files, key, value) if key < APPENDED_END else value)
            if self.room < 0:
                return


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
        self._replaced = {DATA + key: value for key, value in replaced.items()}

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
        chunk = self._fill(start, max_bytes)
        data = b"".join(chunk.parts)
        keys = chunk.parts[1::3]
        following = keys[-1] + b"\x00" if keys else start
        # A chunk that is read again must not be counted again.
        known = bisect_left(keys, self._frontier)
        if known < len(keys):
            self._tally.add(
                b"".join(chunk.parts[3 * known :]) if known else data, len(keys) - known
            )
            self._frontier = following
        return data, following if chunk.room < 0 else None

    def _fill(self, start: bytes, max_bytes: int) -> _Chunk:
        # Each exception is a key range that is not copied, and the value that replaces it, if any.
        exceptions: list[tuple[bytes, bytes, bytes | None]] = [
            (*self._skipped, None),
            *((key, key + b"\x00", value) for key, value in self._replaced.items()),
            (SNAPSHOT_END, SNAPSHOT_END, None),
        ]
        chunk = _Chunk(max_bytes)
        position = start
        with self._reading() as source, open_cursor(source.db, fill_cache=False) as cursor:
            for begin, end, value in sorted(exceptions, key=lambda each: each[0]):
                chunk.copy(cursor, source.files, position, begin)
                if value is not None and begin >= start and chunk.room >= 0:
                    chunk.add(begin, value)
                position = max(position, end)
        return chunk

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
    _is_hashed: bool = True
    """False if the caller verifies the chunks itself, so that a second hash would add nothing."""
    place: tuple[int, int] = field(default=(0, 0), init=False)
    """The snapshot's index and term.  Set by :meth:`finish`."""
    finished: bool = field(default=False, init=False)
    _db: LevelDB | None = field(default=None, init=False)
    """The database in ``db.new/``, or None until the first chunk is written."""
    _tally: _Tally = field(factory=_Tally, init=False)
    _last: bytes = field(default=b"", init=False)
    _accepted: list[tuple[list[bytes], list[bytes]]] = field(factory=list, init=False)
    """The keys and values of the chunks that :meth:`accept` has buffered, but that are not in the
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
        keys, values = split_chunk(chunk)
        if not keys:
            return
        is_sorted = all(map(lt, (self._last, *keys), (*keys, SNAPSHOT_END), strict=True))
        if keys[0] < SNAPSHOT_START or not is_sorted:
            raise SnapshotRejected(f"the keys from {keys[0][:40]!r} on are out of order")
        self._last = keys[-1]
        if self._is_hashed:
            self._tally.add(chunk, len(keys))
        self._accepted.append((keys, values))

    def write_accepted(self) -> None:
        """Write the buffered chunks to ``db.new/``.  Raises :exc:`StoreFailed` on a disk error."""
        for keys, values in self._accepted:
            with self._health, self._open().write_batch(transaction=True) as batch:
                for key, value in zip(keys, values, strict=True):
                    batch.put(key, value)
        self._accepted = []

    def finish(self, expected: SnapshotSummary | None, meta: SnapshotMeta) -> None:
        """Verify the received snapshot against ``expected`` and ``meta``, and make it durable.

        Only a writer that does not hash takes None.  If the snapshot does not match, remove it and
        raise :exc:`SnapshotRejected`.  Raises :exc:`StoreFailed` on a disk error.
        """
        self.write_accepted()
        with self._health:
            covered = load(self._open(), COVERED, Covered) or Covered()
            self.place = covered.index, covered.term
        if self._is_hashed and self._tally.summary() != expected:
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


def split_chunk(chunk: bytes) -> tuple[list[bytes], list[bytes]]:
    """Return the keys and the values of a chunk's records."""
    keys = []
    values = []
    size = len(chunk)
    end = 0
    while end + _LENGTHS.size <= size:
        key_length, value_length = _LENGTHS.unpack_from(chunk, end)
        key_start = end + _LENGTHS.size
        value_start = key_start + key_length
        end = value_start + value_length
        keys.append(chunk[key_start:value_start])
        values.append(chunk[value_start:end])
    if end != size:
        raise SnapshotRejected("a chunk ends inside a record")
    return keys, values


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
    with closing(db):
        return read(db, INSTALLED) is not None


def remove_leftovers(directory: Path) -> None:
    """Remove the temporary directories of a finished or abandoned snapshot installation."""
    for name in (DATABASE_NEW, DATABASE_OLD):
        shutil.rmtree(directory / name, ignore_errors=True)
    sync_directory(directory)
