"""The replicated log on disk, as the Raft core reads it and as the node writes it.

New entries are written to the journal.  A flush of the database also stores those entries that the
log still needs.  Then the journal can be overwritten.

Writing takes three steps, so the reactor need not wait: ``prepare`` (reactor thread) decides
what goes into one batch, ``write`` of its job (disk thread) writes it synced, and ``done`` (reactor
thread) lets readers see it.  Each step handles the batches in the order they were prepared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from attrs import define, field
from msgspec.structs import replace
from twisted.logger import Logger

from uring.raft_node.raft.encoding import DecodeError, decode_entry
from uring.raft_node.raft.storage import Compacted, SnapshotTemporarilyUnavailable, Unavailable
from uring.raft_node.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotMeta
from uring.raft_node.store.database import Database
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.journal import Extent, Journal, Position, Record
from uring.raft_node.store.leveldb import LevelDB, open_cursor, walk
from uring.raft_node.store.log_cache import EntryWindow
from uring.raft_node.store.records import (
    CHECKPOINT,
    ENTRY,
    ENTRY_END,
    Checkpoint,
    encode,
    entry_key,
)

WINDOW_BYTES = 6 << 20
"""The memory for the newest entries, including their encoded form."""
STORED_BYTES = 1 << 20
"""The size of the newest entries that a flush stores in the database.  A restarted node needs them
for followers that are slightly behind; until then, the journal has more of them."""

_log = Logger(namespace="uring.store")


@define(eq=False)
class LogFlush:
    """The part of a flush that stores the log in the database, made by :meth:`LogStore.flush`."""

    _store: LogStore
    _boundary: int
    """The index up to which the log is no longer needed."""
    _checkpoint: Checkpoint
    _extents: Sequence[Extent]
    """The records of the journal whose entries must be stored."""
    _compacted: int
    """The index up to which the database need not have the entries any more."""

    def write(self, db: LevelDB) -> None:
        """Write to ``db``, unsynced, in any thread.

        All is in one batch, because LevelDB may flush by itself between two.  A restart could not
        read the log if the database had new entries, but not the new checkpoint.
        """
        with db.write_batch(transaction=True) as batch:
            for extent in self._extents:
                entries = self._store.journal.load(extent).entries[: extent.end - extent.first]
                for index, entry in enumerate(entries, extent.first):
                    if index > self._checkpoint.boundary[0]:
                        batch.put(entry_key(index), entry)
            stop = entry_key(self._compacted + 1)
            with open_cursor(db) as cursor:
                for key in walk(cursor, ENTRY, stop):
                    batch.delete(key)
            batch.put(CHECKPOINT, encode(CHECKPOINT, self._checkpoint))

    def done(self) -> None:
        """Compact the log and release the journal, after the database was flushed."""
        self._store.flushed(self._checkpoint, self._boundary)


@define(eq=False)
class LogStore:
    """The log and the hard state of one node; implements the ``Storage`` of the Raft core."""

    database: Database
    journal: Journal
    _window_bytes: int = WINDOW_BYTES
    _snapshot: Callable[[], Snapshot] = field(default=Snapshot, init=False)
    """Returns the newest snapshot."""
    hard_state: HardState = field(factory=HardState, init=False)
    _boundary: tuple[int, int] = field(default=(0, 0), init=False)
    """The index and the term of the last compacted entry."""
    _stored_boundary: tuple[int, int] = field(default=(0, 0), init=False)
    """The boundary of the entries in the database; the journal can have older entries."""
    _window: EntryWindow = field(init=False)
    _stored: int = field(default=0, init=False)
    """The index up to which the database has the entries, or gets them by the present flush."""
    # The end of the log, and the hard state, after all prepared batches are written.
    _next_last: int = field(default=0, init=False)
    _next_hard_state: HardState = field(factory=HardState, init=False)

    def __attrs_post_init__(self) -> None:
        self._window = EntryWindow(self._window_bytes)

    # -- opening ---------------------------------------------------------------------------

    def load(self, checkpoint: Checkpoint) -> None:
        """Read and check the log in the database and in the journal.  Raises StoreFailed."""
        with self.database.health:
            self.begin(checkpoint)
            self._check_stored()
            for position, record in self.journal.recover():
                self._recovered(position, record)
            incomplete = self.journal.find_incomplete()
        last = self.last_index()
        if incomplete is not None:
            _log.warn(
                "the last record of the journal (at byte {offset}) is incomplete, and is ignored; "
                "the log ends at entry {last}.  This is normal after a power cut or a crash during "
                "a write.  Otherwise the disk has damaged the record, and this node has lost "
                "writes that it had acknowledged: check the disk",
                offset=incomplete.offset,
                last=last,
            )
        if self.hard_state.commit > last:
            raise StoreDamaged(f"log ends at {last}, before commit index {self.hard_state.commit}")

    def begin(self, checkpoint: Checkpoint) -> None:
        """Begin with the log that the database has, without the journal."""
        self.hard_state = self._next_hard_state = checkpoint.hard_state
        self._boundary = self._stored_boundary = checkpoint.boundary
        self._stored = self._next_last = checkpoint.last
        self._window.reset(checkpoint.last + 1)

    def _check_stored(self) -> None:
        expected = self._boundary[0]
        with open_cursor(self.database.db) as cursor:
            for key in walk(cursor, ENTRY, ENTRY_END):
                expected += key == entry_key(expected + 1)
        if expected < self._stored:
            raise StoreDamaged(f"log entry {expected + 1} is missing")

    def _recovered(self, position: Position, record: Record) -> None:
        entries = [_decode(index, each) for index, each in enumerate(record.entries, record.first)]
        terms = [entry.term for entry in entries]
        if entries:
            if not self._boundary[0] < record.first <= self.last_index() + 1:
                raise StoreDamaged(f"log entry {record.first} does not follow {self.last_index()}")
            terms.insert(0, self.term(record.first - 1))
            self._next_last = entries[-1].index
        terms.append(record.hard_state.term)
        if terms != sorted(terms):
            raise StoreDamaged(f"the terms fall from {terms[0]} to {terms[-1]} at {record.first}")
        self._next_hard_state = record.hard_state
        self.show(position, record, entries)

    # -- reading (the Storage protocol) ------------------------------------------------------

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the hard state on disk and the membership as of the applied index."""
        return self.hard_state, self._snapshot().meta.conf_state

    def first_index(self) -> int:
        """Return the first index that :meth:`entries` can return."""
        return self._boundary[0] + 1

    def last_index(self) -> int:
        return self._window.end - 1

    def term(self, index: int) -> int:
        """Return the term at ``index``.  Raises Compacted, Unavailable, StoreFailed."""
        if index == self._boundary[0]:
            return self._boundary[1]
        if index < self._boundary[0]:
            raise Compacted(index)
        if index >= self._window.end:
            raise Unavailable(index)
        if index >= self._window.start:
            return self._window.get(index).term
        return next(self._read(index, index + 1)).term

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries ``low <= index < high``, at least one, then up to ``max_bytes`` of data.

        Raises :exc:`Compacted`, :exc:`Unavailable`, :exc:`StoreFailed`.
        """
        if low <= self._boundary[0]:
            raise Compacted(low)
        if high > self._window.end:
            raise Unavailable(high)
        found: list[Entry] = []
        size = 0
        for entry in self._iterate(low, high):
            size += len(entry.data)
            if found and size > max_bytes:
                break
            found.append(entry)
        return found

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot.  Raises :exc:`SnapshotTemporarilyUnavailable`."""
        snapshot = self._snapshot()
        if snapshot.meta.index < self._boundary[0]:
            raise SnapshotTemporarilyUnavailable
        return snapshot

    def _iterate(self, low: int, high: int) -> Iterator[Entry]:
        start = self._window.start
        if low < start:
            yield from self._read(low, min(high, start))
        yield from self._window.entries[max(0, low - start) : max(0, high - start)]

    def _read(self, low: int, high: int) -> Iterator[Entry]:
        """Read and verify consecutive entries from disk."""
        while low < high:
            with self.database.health:
                found = self.journal.read(low) or (self.database.get(entry_key(low)),)
                entries = [_decode(*each) for each in enumerate(found[: high - low], low)]
            yield from entries
            low += len(entries)

    # -- writing -----------------------------------------------------------------------------

    def prepare(self, hard_state: HardState | None = None, entries: Sequence[Entry] = ()) -> Job:
        """Return the job that stores the hard state and the entries of one Ready.

        Entries replace those that the log has from the same index on.  Raises
        :exc:`StoreFailed`, :exc:`uring.raft_node.store.journal.JournalFull` if the database must be
        flushed first, and :exc:`ValueError` for entries that do not follow the log.
        """
        self.database.health.check()
        first = entries[0].index if entries else 0
        if entries:
            self._check_new(first, entries)
        hard_state = hard_state or self._next_hard_state
        record = Record(hard_state, first, [entry.record for entry in entries])
        position = self.journal.allocate(record.entries)
        self._move_boundary()
        self._next_hard_state = hard_state
        if entries:
            self._next_last = entries[-1].index

        def write() -> None:
            with self.database.health:
                self.journal.write(position, record)

        return Job(write, lambda: self.show(position, record, entries))

    def _check_new(self, first: int, entries: Sequence[Entry]) -> None:
        if not self._boundary[0] < first <= self._next_last + 1:
            raise ValueError(f"entry {first} does not follow the log, which ends {self._next_last}")
        if [entry.index for entry in entries] != [*range(first, first + len(entries))]:
            raise ValueError("entries are not consecutive")

    def show(self, position: Position, record: Record, entries: Sequence[Entry]) -> None:
        """Let readers see a record of the journal, with its decoded ``entries``."""
        self.journal.add(position, record, self.term(record.first - 1) if entries else 0)
        self.hard_state = record.hard_state
        if entries:
            self._stored = min(self._stored, entries[0].index - 1)
            self._window.extend(entries)

    def flush(self, boundary: int, stored: int) -> LogFlush:
        """Return the part of a flush that stores the log in the database.

        The log is no longer needed up to the index ``boundary``.  The database gets the entries
        after ``stored``; all others must be applied to the state.  Raises :exc:`StoreFailed`.
        """
        last = self.last_index()
        is_new = stored > self._stored_boundary[0]
        place = (stored, self.term(stored)) if is_new else self._stored_boundary
        extents = self.journal.extents(max(self._stored, place[0]) + 1, last + 1)
        self._stored = last
        checkpoint = Checkpoint(self.journal.position, self.hard_state, place, last)
        # Readers may need the entries up to the new boundary until this flush is done.
        compacted = self._stored_boundary[0]
        return LogFlush(self, boundary, checkpoint, [replace(each) for each in extents], compacted)

    def flushed(self, checkpoint: Checkpoint, boundary: int) -> None:
        """Forget the entries that are no longer needed, and let the journal be overwritten."""
        self.journal.release(checkpoint.position)
        self.journal.forget(boundary)
        self._stored_boundary = checkpoint.boundary
        self._move_boundary()

    def _move_boundary(self) -> None:
        """Raise the boundary to the oldest entry that the journal or the database still has."""
        boundary = self._stored_boundary
        oldest = self.journal.oldest
        if oldest is not None and oldest.first <= boundary[0]:
            boundary = (oldest.first - 1, oldest.term_before)
        if boundary[0] > self._boundary[0]:
            self._boundary = boundary
            self._window.trim(boundary[0])

    def checkpoint_after(self, meta: SnapshotMeta) -> Checkpoint:
        """Return the checkpoint of an empty log after a snapshot.  No batch may be under way."""
        hard = self.hard_state
        if hard.term < meta.term:
            hard = HardState(meta.term)
        hard = replace(hard, commit=max(hard.commit, meta.index))
        return Checkpoint(self.journal.position, hard, (meta.index, meta.term), meta.index)

    def restart(self, checkpoint: Checkpoint) -> None:
        """Begin again after a snapshot was installed."""
        self.begin(checkpoint)
        self.journal.restart()

    def trailing(self, bytes_max: int) -> int:
        """Return the index after which the journal has about ``bytes_max`` of entries, or 0."""
        extents = self.journal.extents(0, self.last_index() + 1)
        for extent in reversed(extents):
            bytes_max -= extent.size
            if bytes_max < 0:
                return extent.first - 1
        return 0

    @property
    def kept_bytes(self) -> int:
        """The approximate size of the entries in the journal and in the database."""
        extents = self.journal.extents(self.first_index(), self.last_index() + 1)
        return sum(extent.size for extent in extents) + self.database.size(ENTRY, ENTRY_END)

    def forget_recent(self) -> None:
        """Release the memory of all entries but the newest, which every append needs."""
        self._window.trim(self._window.end - 2)
        self.journal.release_memory()

    def use_state(self, snapshot: Callable[[], Snapshot]) -> None:
        """Set the source of snapshots, and advance the commit index to the snapshot's index."""
        self._snapshot = snapshot
        index = snapshot().meta.index
        if index > self.hard_state.commit:
            self.hard_state = self._next_hard_state = replace(self.hard_state, commit=index)


def _decode(index: int, record: bytes | None) -> Entry:
    if record is None:
        raise StoreDamaged(f"log entry {index} is missing")
    try:
        entry = decode_entry(record)
    except DecodeError as error:
        raise StoreDamaged(f"log entry {index}: {error}") from error
    if entry.index != index:
        raise StoreDamaged(f"log entry {index} says that it is {entry.index}")
    return entry
