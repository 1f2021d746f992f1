"""An in-memory cache of the newest Raft log entries."""

from collections.abc import Sequence

from attrs import define, field

from uring.raft_node.raft.types import Entry

ENTRY_OVERHEAD = 200
"""The estimated memory overhead per entry in bytes, on top of its data and encoded record."""


def size_of(entry: Entry) -> int:
    """Return the estimated memory usage of ``entry`` in bytes."""
    return len(entry.data) + len(entry.record) + ENTRY_OVERHEAD


@define
class EntryWindow:
    """A cache of the log's newest entries, limited to about ``limit`` bytes.

    ``end`` is the index after the last entry.  The most recently added batch is always kept,
    however large it is, because it is about to be applied.
    """

    limit: int
    end: int = 1
    entries: list[Entry] = field(factory=list, init=False)
    _bytes: int = field(default=0, init=False)

    @property
    def start(self) -> int:
        """The index of the first cached entry, or ``end`` if the cache is empty."""
        return self.end - len(self.entries)

    def get(self, index: int) -> Entry:
        """Return the entry at ``index``, which must satisfy ``start <= index < end``."""
        return self.entries[index - self.end]

    def reset(self, end: int) -> None:
        """Empty the cache.  The next entry to be added has the index ``end``."""
        self.entries.clear()
        self._bytes = 0
        self.end = end

    def extend(self, entries: Sequence[Entry]) -> None:
        """Append ``entries``, first dropping any cached entries from ``entries[0].index`` on."""
        first = entries[0].index
        if first <= self.start:
            self.reset(first)
        elif first < self.end:
            self._drop(first - self.start, len(self.entries))
            self.end = first
        self.entries.extend(entries)
        self._bytes += sum(map(size_of, entries))
        self.end += len(entries)
        # Deleting from the front of a list shifts all other items.  To do that rarely, let the
        # cache exceed its limit by an eighth before shrinking it.
        if self._bytes > self.limit + self.limit // 8:
            self._shrink(len(entries))

    def trim(self, index: int) -> None:
        """Evict the entries up to and including ``index``."""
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
