"""The log of a node: the durable part in storage, and the unstable entries in memory.

Indexes, in order::

    first_index - 1 <= applied <= applying <= committed <= last_index
    offset - 1 <= in_progress - 1 <= last_index

``offset`` is the index of the first unstable entry, ``in_progress`` that of the first entry that no
Ready has contained yet.  Committed entries can be unstable: a majority of other nodes is enough.
"""

from __future__ import annotations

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
        """The term of the last entry, or of the snapshot before an empty log."""
        self._offset = self._in_progress = self.last_index + 1
        self.snapshot: Snapshot | None = None
        """A snapshot that is not yet installed."""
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
        """Return the term at ``index``, which can be just before the first entry.

        Raises :exc:`Compacted` before that and :exc:`Unavailable` after the last entry.
        """
        if index == self.last_index:
            return self.last_term
        if index >= self._offset:
            if index > self.last_index:
                raise Unavailable
            return self._unstable[index - self._offset].term
        if self.snapshot is not None:
            # The snapshot replaces all entries that are still in storage.
            if index == self.snapshot.meta.index:
                return self.snapshot.meta.term
            raise Compacted
        return self._storage.term(index)

    def matches(self, index: int, term: int) -> bool:
        """True if the log has an entry of ``term`` at ``index``."""
        try:
            return self.term(index) == term
        except (Compacted, Unavailable):
            return False

    def is_up_to_date(self, index: int, term: int) -> bool:
        """True if a log that ends in ``(index, term)`` is at least as up to date (paper, 5.4.1)."""
        return (term, index) >= (self.last_term, self.last_index)

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last entry at or before ``index`` whose term is at most ``term``.

        A log with ``term`` at ``index`` or before it cannot agree with this one at a later index.
        The returned term is 0 if it is unknown.
        """
        while index > 0:
            try:
                ours = self.term(index)
            except (Compacted, Unavailable):
                return index, 0
            if ours <= term:
                return index, ours
            index -= 1
        return 0, 0

    def slice(self, low: int, high: int, max_size: int) -> list[Entry]:
        """Return entries ``low <= index < high`` up to ``max_size`` bytes, but at least one.

        Raises :exc:`Compacted` if the first one is no longer there.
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
        """Return the snapshot to send.  Raises :exc:`SnapshotTemporarilyUnavailable`."""
        return self.snapshot if self.snapshot is not None else self._storage.snapshot()

    # Appending

    def append(self, entries: Sequence[Entry]) -> None:
        """Append ``entries``, and remove all entries at their indexes or later."""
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
        """Append the entries of a leader, or return None if the logs differ at ``prev_index``.

        Returns the last index that is known to match (figure 2, AppendEntries, rules 2 to 5).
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
        """Return how many of ``entries`` this log has already, up to the first conflict."""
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
        """Replace the whole log by ``snapshot``."""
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
        """True if there are unstable entries, in progress or not."""
        return bool(self._unstable)

    @property
    def last_durable(self) -> tuple[int, int]:
        """The index and the term of the last entry that is durable."""
        return self._offset - 1, self.term(self._offset - 1)

    def has_next(self) -> bool:
        """True if the next Ready has entries or a snapshot, to write or to apply."""
        return (
            self._in_progress <= self.last_index
            or (self.applying < self.committed and self.has_next_committed())
            or (self.snapshot is not None and not self._snapshot_in_progress)
        )

    def next_unstable(self) -> tuple[Entry, ...]:
        """Return the entries that no Ready has contained yet."""
        started = self._in_progress - self._offset
        return tuple(self._unstable[started:] if started else self._unstable)

    def next_unstable_snapshot(self) -> Snapshot | None:
        """Return the snapshot to install if no Ready has contained it yet."""
        return None if self._snapshot_in_progress else self.snapshot

    def accept_in_progress(self) -> None:
        """Record that a Ready contains all unstable entries and the snapshot."""
        if self._unstable:
            self._in_progress = self.last_index + 1
        if self.snapshot is not None:
            self._snapshot_in_progress = True

    def stable_to(self, index: int, term: int) -> None:
        """Record that entries up to ``index`` are durable if the entry there still has ``term``.

        The caller guarantees that no pending write overwrites them.
        """
        if index >= self._offset and self.matches(index, term):
            del self._unstable[: index + 1 - self._offset]
            self._offset = index + 1
            self._in_progress = max(self._in_progress, self._offset)

    def stable_snapshot_to(self, index: int) -> None:
        """Record that the snapshot at ``index`` is installed."""
        if self.snapshot is not None and self.snapshot.meta.index == index:
            self.snapshot = None
            self._snapshot_in_progress = False

    # Applying

    def _max_appliable(self) -> int:
        """Return the last index that can be applied: it is committed, and durable on this node."""
        return self.committed if self.committed < self._offset else self._offset - 1

    def has_next_committed(self) -> bool:
        """True if :meth:`next_committed` would return entries."""
        # Entries must not be applied concurrently with a snapshot.
        if self._applying_paused or self.snapshot is not None:
            return False
        return self.applying < self._max_appliable()

    def next_committed(self) -> tuple[Entry, ...]:
        """Return the next entries to apply, within the limit."""
        if not self.has_next_committed():
            return ()
        room = self._max_applying_size - self._applying_size
        return tuple(self.slice(self.applying + 1, self._max_appliable() + 1, room))

    def accept_applying(self, index: int, size: int) -> None:
        """Record that a Ready contains the entries up to ``index``, with ``size`` bytes."""
        if index > self.committed:
            violated("5.3", f"entry {index} is to be applied past commit index {self.committed}")
        self.applying = index
        self._applying_size += size
        # Pause also if entries were held back: the next one would have exceeded the limit.
        self._applying_paused = (
            self._applying_size >= self._max_applying_size or index < self._max_appliable()
        )

    def applied_to(self, index: int, size: int) -> None:
        """Record that the entries up to ``index`` are applied, ``size`` bytes more than before."""
        if not self.applied <= index <= self.committed:
            violated("figure 2", f"applied {index} is not in [{self.applied}, {self.committed}]")
        self.applied = index
        self.applying = max(self.applying, index)
        self._applying_size = max(0, self._applying_size - size)
        self._applying_paused = self._applying_size >= self._max_applying_size

    def has_unapplied_conf_change(self) -> bool:
        """True if a committed membership change is not applied yet."""
        low = self.applied + 1
        high = self.committed + 1
        while low < high:
            page = self.slice(low, high, self._max_applying_size)
            if any(entry.kind is not EntryKind.NORMAL for entry in page):
                return True
            low += len(page)
        return False
