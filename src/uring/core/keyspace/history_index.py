"""An index of the key names in the history, with which a read skips the changes of other keys.

Reads build the index in memory as they pass through the history, so it adds nothing to the cost of
a write.  It affects only speed, never results.
"""

import heapq
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext

from attrs import define, field, frozen

from uring.core.keyspace import history
from uring.core.keyspace.changes import Change
from uring.core.keyspace.state import Readable

INDEX_BYTES = 32 << 20
"""The memory limit of the index.  Beyond it, the oldest blocks are left out."""
NAME_OVERHEAD = 48
BLOCK_OVERHEAD = 256


@frozen
class _Block:
    last: int
    """The revision of the block's last change."""
    names: list[bytes]
    """The names of the changed keys, in ascending order."""

    @property
    def size(self) -> int:
        return sum(map(len, self.names)) + NAME_OVERHEAD * len(self.names) + BLOCK_OVERHEAD

    def has_name(self, start: bytes, end: bytes) -> bool:
        place = bisect_left(self.names, start)
        return place < len(self.names) and self.names[place] < end


@define(eq=False)
class HistoryIndex:
    _lock: AbstractContextManager[object] = field(factory=nullcontext)
    """Guards changes of the index.  Pass a real lock if several threads share it."""
    _blocks: dict[int, _Block] = field(factory=dict, init=False)
    """The blocks, each by the last revision before it."""
    _heap: list[int] = field(factory=list, init=False)
    """The keys of ``_blocks``, to find the oldest one."""
    _size: int = field(default=0, init=False)

    def changes(self, state: Readable, revision: int, start: bytes, end: bytes) -> Iterator[Change]:
        """Yield the changes after ``revision`` of the keys from ``start`` up to ``end``."""
        first = revision
        oldest = history.oldest(state)
        has_ended = True
        while has_ended:
            block = self._blocks.get(revision)
            if block is not None and not block.has_name(start, end):
                revision = block.last
                continue
            changes, has_ended = history.rest_of_block(state, revision)
            if has_ended:
                # The first revision can be in the middle of a block.
                if block is None and revision != first:
                    self._add(revision, changes, oldest)
                revision = changes[-1].revision
            yield from (each for each in changes if start <= each.name < end)

    def _add(self, revision: int, changes: Sequence[Change], oldest: int) -> None:
        block = _Block(changes[-1].revision, sorted({each.name for each in changes}))
        with self._lock:
            if self._blocks.setdefault(revision, block) is block:
                heapq.heappush(self._heap, revision)
                self._size += block.size
            while self._heap and (self._size > INDEX_BYTES or self._heap[0] < oldest):
                self._size -= self._blocks.pop(heapq.heappop(self._heap)).size

    def clear(self) -> None:
        with self._lock:
            self._blocks.clear()
            self._heap.clear()
            self._size = 0
