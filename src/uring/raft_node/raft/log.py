"""A node's Raft log: durable entries in storage, followed by unstable entries in memory.

An entry is *unstable* until the storage confirms that it is durable.  These invariants hold::

    first_index - 1 <= applied <= applying <= committed <= last_index
    offset - 1 <= in_progress - 1 <= last_index

``applying`` is the last index handed to the state machine.  ``offset`` is the index of the first
unstable entry, and ``in_progress`` is the index of the first entry that has not yet been handed to
the storage in a Ready.  An entry can be committed while it is still unstable on this node, because
the other nodes can form a majority on their own.
"""

from collections.abc import Sequence

from uring.raft_node.raft.invariants import check_contiguous, violated
from uring.raft_node.raft.storage import Compacted, Storage, Unavailable, limit_size
from uring.raft_node.raft.types import Entry, EntryKind, Snapshot


class RaftLog:
    def __init__(self, storage: Storage, max_applying_size: int) -> None:
        self._storage = storage
        self._max_applying_size = max_applying_size
        self._applying_size = 0
        self._applying_paused = False
        self._unstable: list[Entry] = []
        self.last_index = storage.last_index()
        self.last_term = storage.term(self.last_index)
        """The term of the last entry, or the snapshot's term if the log is empty."""
        self._offset = self._in_progress = self.last_index + 1
        self.snapshot: Snapshot | None = None
        """A snapshot received from the leader that the storage has not yet installed."""
        self._snapshot_in_progress = False
        self.committed = self.applying = self.applied = storage.first_index() - 1

    # Reading

    @property
    def first_index(self) -> int:
        """The index of the first entry that is not compacted."""
        if self.snapshot is not None:
            return self.snapshot.meta.index + 1
        return self._storage.first_index()

    def term(self, index: int) -> int:
        """Return the term of the entry at ``index``, which can be as low as ``first_index - 1``.

        Raises :exc:`Compacted` for a lower index, and :exc:`Unavailable` past the last entry.
        """
        if index == self.last_index:
            return self.last_term
        if index >= self._offset:
            if index > self.last_index:
                raise Unavailable
            return self._unstable[index - self._offset].term
        if self.snapshot is not None:
            # The pending snapshot supersedes all entries in storage, so do not read them.
            if index == self.snapshot.meta.index:
                return self.snapshot.meta.term
            raise Compacted
        return self._storage.term(index)

    def matches(self, index: int, term: int) -> bool:
        """Return whether the log has an entry at ``index`` and its term is ``term``."""
        try:
            return self.term(index) == term
        except Compacted, Unavailable:
            return False

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Return whether a candidate's log is at least as up to date as this one (paper, 5.4.1).

        ``index`` and ``term`` identify the candidate's last entry.
        """
        return (term, index) >= (self.last_term, self.last_index)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry up to ``index`` with a term <= ``term``.

        Suppose that another log has ``term`` at ``index``.  Terms never decrease along a log, so
        none of its earlier entries has a higher term.  The returned entry is therefore the last one
        at which the two logs could match.

        The returned term is 0 if it is unknown, for example after compaction.
        """
        while index > 0:
            try:
                ours = self.term(index)
            except Compacted, Unavailable:
                return index, 0
            if ours <= term:
                return index, ours
            index -= 1
        return 0, 0

    def slice(self, low: int, high: int, max_size: int) -> list[Entry]:
        """Return the entries with ``low <= index < high``, limited to ``max_size`` bytes.

        The first entry is returned even if it exceeds the limit.  Raises :exc:`Compacted` if the
        entry at ``low`` has been compacted.
        """
        offset = self._offset
        if low >= offset:
            return limit_size(self._unstable[low - offset : high - offset], max_size)
        if low < self.first_index:
            raise Compacted
        cut = min(high, offset)
        entries = self._storage.entries(low, cut, max_size)
        if high <= offset or len(entries) < cut - low:
            return entries
        return limit_size([*entries, *self._unstable[: high - offset]], max_size)

    def newest_snapshot(self) -> Snapshot:
        """Return the snapshot to send to a follower that needs compacted entries.

        Raises :exc:`SnapshotTemporarilyUnavailable` if the storage has no snapshot ready yet.
        """
        return self.snapshot if self.snapshot is not None else self._storage.snapshot()

    # Appending

    def append(self, entries: Sequence[Entry]) -> None:
        """Append ``entries``, first dropping any existing entries from ``entries[0].index`` on."""
        first = entries[0].index
        if first <= self.committed:
            violated(
                "5.4.3", f"entry {first} would replace a committed one (commit {self.committed})"
            )
        check_contiguous(first, entries)
        end = self.last_index + 1
        if first == end:
            self._unstable.extend(entries)
        elif first <= self._offset:
            self._unstable = list(entries)
            self._offset = self._in_progress = first
        else:
            if first > end:
                violated("5.3", f"entry {first} would leave a gap after {end - 1}")
            del self._unstable[first - self._offset :]
            self._unstable.extend(entries)
            self._in_progress = min(self._in_progress, first)
        last = entries[-1]
        self.last_index = last.index
        self.last_term = last.term

    def maybe_append(
        self, prev_index: int, prev_term: int, entries: Sequence[Entry], commit: int
    ) -> int | None:
        """Append a leader's entries, and return the last index known to match the leader's log.

        If this log has no entry with ``prev_term`` at ``prev_index``, change nothing and return
        None.  This implements rules 2 to 5 of AppendEntries (paper, figure 2).
        """
        if not self.matches(prev_index, prev_term):
            return None
        if entries:
            check_contiguous(prev_index + 1, entries)
            known = 0 if prev_index == self.last_index else self._count_known(entries)
            if known < len(entries):
                self.append(entries[known:])
        matched = prev_index + len(entries)
        self.commit_to(min(commit, matched))
        return matched

    def _count_known(self, entries: Sequence[Entry]) -> int:
        """Return how many entries at the start of ``entries`` are already in this log."""
        for position, entry in enumerate(entries):
            if not self.matches(entry.index, entry.term):
                return position
        return len(entries)

    def commit_to(self, index: int) -> None:
        """Advance the commit index to ``index``; it never decreases."""
        if index > self.committed:
            if index > self.last_index:
                violated(
                    "5.3",
                    f"commit index {index} is past the end of the log at {self.last_index}:"
                    " was the log truncated, damaged or lost?",
                )
            self.committed = index

    def restore(self, snapshot: Snapshot) -> None:
        """Discard the whole log and restart it after ``snapshot``."""
        meta = snapshot.meta
        self.committed = meta.index
        self._offset = self._in_progress = meta.index + 1
        self._unstable = []
        self.last_index = meta.index
        self.last_term = meta.term
        self.snapshot = snapshot
        self._snapshot_in_progress = False

    # Writing

    @property
    def has_unstable(self) -> bool:
        """Whether any entries are not yet durable, including those being written."""
        return bool(self._unstable)

    @property
    def last_durable(self) -> tuple[int, int]:
        """The index and term of the last durable entry."""
        return self._offset - 1, self.term(self._offset - 1)

    def has_next(self) -> bool:
        """Return whether the next Ready would have anything to write or to apply."""
        return (
            self._in_progress <= self.last_index
            or (self.applying < self.committed and self.has_next_committed())
            or (self.snapshot is not None and not self._snapshot_in_progress)
        )

    def next_unstable(self) -> tuple[Entry, ...]:
        """Return the entries that have not yet been handed to the storage in a Ready."""
        started = self._in_progress - self._offset
        return tuple(self._unstable[started:] if started else self._unstable)

    def next_unstable_snapshot(self) -> Snapshot | None:
        """Return the pending snapshot, unless it has already been handed to the storage."""
        return None if self._snapshot_in_progress else self.snapshot

    def accept_in_progress(self) -> None:
        """Mark all unstable entries and the pending snapshot as handed to the storage."""
        if self._unstable:
            self._in_progress = self.last_index + 1
        if self.snapshot is not None:
            self._snapshot_in_progress = True

    def stable_to(self, index: int, term: int) -> None:
        """Mark the entries up to ``index`` as durable.

        Do nothing if the entry at ``index`` does not have ``term``, because that entry was replaced
        while it was being written.  The caller must ensure that no pending write will overwrite the
        entries.
        """
        if index >= self._offset and self.matches(index, term):
            del self._unstable[: index + 1 - self._offset]
            self._offset = index + 1
            self._in_progress = max(self._in_progress, self._offset)

    def stable_snapshot_to(self, index: int) -> None:
        """Record that the storage has installed the snapshot at ``index``."""
        if self.snapshot is not None and self.snapshot.meta.index == index:
            self.snapshot = None
            self._snapshot_in_progress = False

    # Applying

    def _max_appliable(self) -> int:
        """Return the last index that can be applied: it is committed, and durable on this node."""
        return self.committed if self.committed < self._offset else self._offset - 1

    def has_next_committed(self) -> bool:
        """Return whether :meth:`next_committed` would return any entries."""
        # Hold entries back while a snapshot is pending: the state machine must not apply entries
        # and install a snapshot concurrently.
        if self._applying_paused or self.snapshot is not None:
            return False
        return self.applying < self._max_appliable()

    def next_committed(self) -> tuple[Entry, ...]:
        """Return the next committed entries to apply, limited by ``max_applying_size``."""
        if not self.has_next_committed():
            return ()
        room = self._max_applying_size - self._applying_size
        return tuple(self.slice(self.applying + 1, self._max_appliable() + 1, room))

    def accept_applying(self, index: int, size: int) -> None:
        """Mark the entries up to ``index`` (``size`` bytes) as handed to the state machine."""
        if index > self.committed:
            violated("5.3", f"entry {index} is to be applied past commit index {self.committed}")
        self.applying = index
        self._applying_size += size
        # Pause handing out entries once the size limit is reached, until some have been applied.
        # Also pause if this batch ends before the last entry that could be applied, because the
        # next entry then did not fit within the limit.
        self._applying_paused = (
            self._applying_size >= self._max_applying_size or index < self._max_appliable()
        )

    def applied_to(self, index: int, size: int) -> None:
        """Mark the entries up to ``index`` as applied.

        Their ``size`` in bytes no longer counts against ``max_applying_size``.
        """
        if not self.applied <= index <= self.committed:
            violated("figure 2", f"applied {index} is not in [{self.applied}, {self.committed}]")
        self.applied = index
        self.applying = max(self.applying, index)
        self._applying_size = max(0, self._applying_size - size)
        self._applying_paused = self._applying_size >= self._max_applying_size

    def has_unapplied_conf_change(self) -> bool:
        """Return whether the log has a membership change that is committed but not applied."""
        low = self.applied + 1
        high = self.committed + 1
        while low < high:
            page = self.slice(low, high, self._max_applying_size)
            if any(entry.kind is not EntryKind.NORMAL for entry in page):
                return True
            low += len(page)
        return False
