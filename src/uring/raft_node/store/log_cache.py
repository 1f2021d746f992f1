"""The newest entries of the log, in memory."""

from __future__ import annotations

from collections.abc import Sequence

from attrs import define, field

from uring.raft_node.raft.types import Entry

ENTRY_OVERHEAD = 200
"""The estimated memory of an entry in addition to its data and its record, in bytes."""


def size_of(entry: Entry) -> int:
    """Return the estimated memory of ``entry`` in bytes."""
    return len(entry.data) + len(entry.record) + ENTRY_OVERHEAD


@define
class EntryWindow:
    """The newest consecutive entries of the log, up to a limit in bytes.

    ``end`` is the index after the last entry.  The entries that were added last stay, however large
    they are, because they are applied soon.
    """

    limit: int
    end: int = 1
    entries: list[Entry] = field(factory=list, init=False)
    _bytes: int = field(default=0, init=False)

    @property
    def start(self) -> int:
        """The first index in memory; equal to ``end`` when there is none."""
        return self.end - len(self.entries)

    def get(self, index: int) -> Entry:
        """Return the entry at ``index``, which must lie in ``start <= index < end``."""
        return self.entries[index - self.end]

    def reset(self, end: int) -> None:
        """Forget all entries; the next one has the index ``end``."""
        self.entries.clear()
        self._bytes = 0
        self.end = end

    def extend(self, entries: Sequence[Entry]) -> None:
        """Add entries at the end, after removing those that they replace."""
        first = entries[0].index
        if first <= self.start:
            self.reset(first)
        elif first < self.end:
            self._drop(first - self.start, len(self.entries))
            self.end = first
        self.entries.extend(entries)
        self._bytes += sum(map(size_of, entries))
        self.end += len(entries)
        # Removing the first entries moves all others, so this waits for an eighth of the limit.
        if self._bytes > self.limit + self.limit // 8:
            self._shrink(len(entries))

    def trim(self, index: int) -> None:
        """Forget the entries up to ``index``."""
        if index >= self.start:
            self._drop(0, min(index + 1, self.end) - self.start)

    def _shrink(self, kept: int) -> None:
        count = 0
        size = self._bytes
        while size > self.limit and count < len(self.entries) - kept:
            size -= size_of(self.entries[count])
            count += 1
        self._drop(0, count)

    def _drop(self, low: int, high: int) -> None:
        self._bytes -= sum(map(size_of, self.entries[low:high]))
        del self.entries[low:high]
