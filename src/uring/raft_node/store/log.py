"""The Raft log on disk.

New entries are written to the journal, which is a circular buffer.  Each flush of the database
copies the entries that are still needed into LevelDB, after which that part of the journal can be
reused.  Older entries that a lagging follower needs are moved to ``held_log.py``.  The *boundary*
is the last compacted entry; the log starts just after it.

A write takes three steps, so that the reactor never blocks:

- ``prepare`` (reactor thread) decides what goes into a batch, and returns a job.
- The job's ``write`` (disk thread) writes and syncs the batch.
- The job's ``done`` (reactor thread) makes the batch visible to readers.

Each step handles batches in the order they were prepared.
"""

import sys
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
from uring.raft_node.store.held_log import Block, HeldLog
from uring.raft_node.store.journal import Extent, Journal, JournalRecord, Position
from uring.raft_node.store.leveldb import LevelDB, open_cursor, read, walk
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
"""The memory limit for the cache of the newest log entries, including their encoded form."""
STORED_BYTES = 1 << 20
"""How many bytes of the newest log entries a flush copies from the journal into the database.

Only these copies survive a restart, after which the node needs them for followers that are slightly
behind.  A running node can also read older entries from the journal.
"""

_log = Logger(namespace="uring.store")


@define(eq=False)
class LogFlush:
    """The part of a database flush that concerns the Raft log; see :meth:`LogStore.flush`."""

    _store: LogStore
    _boundary: int
    """The last index that can be compacted once the flush has finished."""
    _checkpoint: Checkpoint
    _extents: Sequence[Extent]
    """The journal records whose entries must be copied into the database or the held log."""
    _compacted: int
    """This flush deletes the log entries up to this index from the database."""
    _held: int
    """The log must keep the entries after this index."""
    _moved: range
    """The entries to copy into the held log."""
    _blocks: list[Block] = field(factory=list, init=False)

    def write(self, db: LevelDB) -> None:
        """Write the entries and the checkpoint to ``db`` without syncing, from any thread.

        Everything goes into one batch, because LevelDB can flush on its own between two batches.
        If a crash left the new entries on disk without the new checkpoint, the log would be
        unreadable after the restart.
        """
        self._store.held.free()
        if self._moved:
            self._blocks = self._store.held.write(self._moved.start, self._entries_to_move(db))
        with db.write_batch(transaction=True) as batch:
            kept = range(self._checkpoint.boundary[0] + 1, self._checkpoint.last + 1)
            for index, entry in self._in_journal(kept):
                batch.put(entry_key(index), entry)
            stop = entry_key(self._compacted + 1)
            with open_cursor(db) as cursor:
                for key in walk(cursor, ENTRY, stop):
                    batch.delete(key)
            batch.put(CHECKPOINT, encode(CHECKPOINT, self._checkpoint))

    def _entries_to_move(self, db: LevelDB) -> Iterator[bytes]:
        moved = self._moved
        in_journal = min(moved.stop, self._extents[0].first) if self._extents else moved.stop
        for index in range(moved.start, in_journal):
            if (entry := read(db, entry_key(index))) is None:
                raise StoreDamaged(f"log entry {index} is missing")
            yield entry
        yield from (entry for _, entry in self._in_journal(moved))

    def _in_journal(self, indexes: range) -> Iterator[tuple[int, bytes]]:
        for extent in self._extents:
            if extent.end > indexes.start and extent.first < indexes.stop:
                entries = self._store.journal.load(extent).entries[: extent.end - extent.first]
                yield from (each for each in enumerate(entries, extent.first) if each[0] in indexes)

    def done(self) -> None:
        """Compact the log and free journal space.  Call this once the database has been flushed."""
        self._store.held.add(self._blocks)
        self._store.flushed(self._checkpoint, self._boundary, self._held)


@define(eq=False)
class LogStore:
    """One node's Raft log and hard state.  Implements the Raft core's ``Storage`` protocol."""

    database: Database
    journal: Journal
    held: HeldLog
    _window_bytes: int = WINDOW_BYTES
    _snapshot: Callable[[], Snapshot] = field(default=Snapshot, init=False)
    """A callable that returns the newest snapshot; set by :meth:`use_state`."""
    hard_state: HardState = field(factory=HardState, init=False)
    _boundary: tuple[int, int] = field(default=(0, 0), init=False)
    """The index and the term of the last compacted entry."""
    _stored_boundary: tuple[int, int] = field(default=(0, 0), init=False)
    """The index and term of the entry that precedes the first entry in the database.  The journal
    may still hold older entries."""
    _window: EntryWindow = field(init=False)
    _stored: int = field(default=0, init=False)
    """The last index that is in the database, or will be once the running flush finishes."""
    # The values that the last index and the hard state will have once all jobs from prepare() have
    # finished.
    _next_last: int = field(default=0, init=False)
    _next_hard_state: HardState = field(factory=HardState, init=False)

    def __attrs_post_init__(self) -> None:
        self._window = EntryWindow(self._window_bytes)

    # -- opening ---------------------------------------------------------------------------

    def load(self, checkpoint: Checkpoint) -> None:
        """Recover and verify the log from the database and the journal.

        Raises :exc:`StoreFailed` if the log is corrupt or cannot be read.
        """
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
        """Reset the log to what the database holds at ``checkpoint``, ignoring the journal."""
        self.hard_state = self._next_hard_state = checkpoint.hard_state
        self._boundary = self._stored_boundary = checkpoint.boundary
        self._stored = self._next_last = checkpoint.last
        self._window.reset(checkpoint.last + 1)
        self.held.clear()

    def _check_stored(self) -> None:
        expected = self._boundary[0]
        with open_cursor(self.database.db) as cursor:
            for key in walk(cursor, ENTRY, ENTRY_END):
                expected += key == entry_key(expected + 1)
        if expected < self._stored:
            raise StoreDamaged(f"log entry {expected + 1} is missing")

    def _recovered(self, position: Position, record: JournalRecord) -> None:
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
        """Return the term of the entry at ``index``.

        Raises :exc:`Compacted` if the entry was compacted, :exc:`Unavailable` if it is past the end
        of the log, or :exc:`StoreFailed` on a disk error.
        """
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
        """Return the entries with ``low <= index < high``, limited to ``max_bytes`` of data.

        The first entry is returned even if it exceeds the limit.  Raises :exc:`Compacted` if the
        range starts before the log, :exc:`Unavailable` if it extends past the end, or
        :exc:`StoreFailed` on a disk error.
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
        """Return the newest snapshot.

        Raises :exc:`SnapshotTemporarilyUnavailable` if it does not cover all compacted entries.
        """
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
                found = (
                    self.journal.read(low)
                    or self.held.read(low)
                    or (self.database.get(entry_key(low)),)
                )
                entries = [_decode(*each) for each in enumerate(found[: high - low], low)]
            yield from entries
            low += len(entries)

    # -- writing -----------------------------------------------------------------------------

    def prepare(self, hard_state: HardState | None = None, entries: Sequence[Entry] = ()) -> Job:
        """Return a job that durably writes the hard state and the entries of one Raft ``Ready``.

        The entries overwrite the log from their first index on.  Raises
        :exc:`~uring.raft_node.store.journal.JournalFull` if the database must be flushed first,
        :exc:`ValueError` if the entries do not continue the log, or :exc:`StoreFailed` if the store
        has failed.
        """
        self.database.health.check()
        first = entries[0].index if entries else 0
        if entries:
            self._check_new(first, entries)
        hard_state = hard_state or self._next_hard_state
        record = JournalRecord(hard_state, first, [entry.record for entry in entries])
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

    def show(self, position: Position, record: JournalRecord, entries: Sequence[Entry]) -> None:
        """Make a written journal record, with its decoded ``entries``, visible to readers."""
        self.journal.add(position, record, self.term(record.first - 1) if entries else 0)
        self.hard_state = record.hard_state
        if entries:
            self._stored = min(self._stored, entries[0].index - 1)
            self._window.extend(entries)

    def flush(self, boundary: int, stored: int, held: int = sys.maxsize) -> LogFlush:
        """Prepare the part of a database flush that concerns the Raft log.

        ``boundary`` is the last index that may be compacted.  ``stored`` is the index after which
        entries are copied from the journal into the database.  Entries up to ``stored`` will not
        survive a restart, so they must already be applied to the state.  Those after ``held`` stay
        readable until then, even if the journal is overwritten.  Raises :exc:`StoreFailed` on a
        disk error.
        """
        last = self.last_index()
        # Deletion lags one flush behind compaction, because readers can still ask for the entries
        # that this flush compacts until it has finished.
        compacted = self._stored_boundary[0]
        place = (stored, self.term(stored)) if stored > compacted else self._stored_boundary
        # The entry at ``held`` is needed for its term.  Entries up to ``compacted`` are either held
        # already, or in a part of the journal that can be overwritten at any time.
        moved = range(max(held, compacted + 1), place[0] + 1)
        first = max(self._stored + 1, min(moved.start, place[0] + 1))
        extents = [replace(each) for each in self.journal.extents(first, last + 1)]
        self._stored = last
        checkpoint = Checkpoint(self.journal.position, self.hard_state, place, last)
        return LogFlush(self, min(boundary, held), checkpoint, extents, compacted, held, moved)

    def flushed(self, checkpoint: Checkpoint, boundary: int, held: int) -> None:
        """After a flush, compact the log up to ``boundary`` and let the journal space be reused."""
        self.journal.release(checkpoint.position)
        self.journal.forget(boundary)
        self.held.forget(held - 1)
        self._stored_boundary = checkpoint.boundary
        self._move_boundary()

    def _move_boundary(self) -> None:
        """Advance the start of the log to the oldest entry that is still readable."""
        boundary = self._stored_boundary
        oldest = self.journal.oldest
        if oldest is not None and oldest.first <= boundary[0]:
            boundary = (oldest.first - 1, oldest.term_before)
        held = self.held.indexes
        if held and held.start <= boundary[0]:
            if held.start <= self._boundary[0] + 1:
                return
            boundary = (held.start, self.term(held.start))
        if boundary[0] > self._boundary[0]:
            self._boundary = boundary
            self._window.trim(boundary[0])

    def checkpoint_after(self, meta: SnapshotMeta) -> Checkpoint:
        """Return a checkpoint for an empty log that starts right after the snapshot ``meta``.

        No log write may be in flight.
        """
        hard = self.hard_state
        if hard.term < meta.term:
            hard = HardState(meta.term)
        hard = replace(hard, commit=max(hard.commit, meta.index))
        return Checkpoint(self.journal.position, hard, (meta.index, meta.term), meta.index)

    def restart(self, checkpoint: Checkpoint) -> None:
        """Reset the log to ``checkpoint`` after a snapshot has been installed."""
        self.begin(checkpoint)
        self.journal.restart()

    def trailing(self, bytes_max: int) -> int:
        """Return the index just before the journal's newest ``bytes_max`` bytes of entries.

        The result is rounded to a record boundary.  It is 0 if the whole journal holds fewer bytes.
        """
        extents = self.journal.extents(0, self.last_index() + 1)
        for extent in reversed(extents):
            bytes_max -= extent.size
            if bytes_max < 0:
                return extent.first - 1
        return 0

    @property
    def kept_bytes(self) -> int:
        """The approximate size of all entries that the log keeps."""
        return self.size_after(self._boundary[0]) + self.database.size(ENTRY, ENTRY_END)

    def size_after(self, index: int) -> int:
        """Return the approximate size of the entries after ``index``, without the database's."""
        first = max(index + 1, self.held.indexes.stop)
        extents = self.journal.extents(first, self.last_index() + 1)
        return self.held.size_after(index) + sum(extent.size for extent in extents)

    def forget_recent(self) -> None:
        """Evict all cached entries except the newest, whose term the next append looks up."""
        self._window.trim(self._window.end - 2)
        self.journal.release_memory()

    def use_state(self, snapshot: Callable[[], Snapshot]) -> None:
        """Set the function that returns the newest snapshot of the state.

        A snapshot covers only committed entries, so the commit index is raised to at least the
        snapshot's index.
        """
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
