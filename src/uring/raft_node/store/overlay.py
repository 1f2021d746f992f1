"""Iteration over a state together with changes that it does not contain yet."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Mapping
from weakref import WeakSet

from attrs import define, field
from sortedcontainers import SortedDict, SortedList

from uring.raft_node.store.value_log import Value

Item = tuple[bytes, bytes]
Stored = Callable[[bytes, bytes], Iterator[Item]]
"""Yields the items below an overlay, from a key up to, but not including, another one."""

HIDDEN_KEYS = 16
"""The number of consecutive changed keys from which it is faster to seek than to skip them."""


@define(eq=False)
class Overlay:
    """Changes that hide the items of a state.

    The cost of an iteration depends on the keys that it yields, not on the number of changes.
    Changes are sorted when an iteration begins, so that writers do not pay for the order.
    """

    unsorted: dict[bytes, Value | None] = field(factory=dict)
    """The changes since the last iteration began; None deletes a key.  The owner adds to them."""
    _sorted: _SortedChanges = field(factory=lambda: _SortedChanges(), init=False)
    _iterators: WeakSet[Iterator[Item]] = field(factory=WeakSet, init=False)
    """The iterators that may still read ``_sorted``."""

    def iterate(self, stored: Stored, start: bytes, stop: bytes) -> Iterator[Item]:
        """Yield the items from ``start`` up to ``stop``, without changes that are added later."""
        if self.unsorted:
            if self._iterators:
                self._sorted = self._sorted.copy()
                self._iterators.clear()
            self._sorted.update(self.unsorted)
            self.unsorted.clear()
        items = self._sorted.iterate(stored, start, stop)
        self._iterators.add(items)
        return items


@define(eq=False)
class _SortedChanges:
    _changes: dict[bytes, Value | None] = field(factory=dict)
    _present: SortedList = field(factory=SortedList)
    """The changed keys that have a value."""
    _hidden: SortedDict = field(factory=SortedDict)
    """The start and the stop of ranges in which all stored keys are changed.  These ranges do not
    touch each other.  They stay valid, because a change is never removed."""

    def copy(self) -> _SortedChanges:
        return _SortedChanges(dict(self._changes), self._present.copy(), self._hidden.copy())

    def update(self, changes: Mapping[bytes, Value | None]) -> None:
        added = []
        for key, value in changes.items():
            was_present = self._changes.get(key) is not None
            if value is None and was_present:
                self._present.remove(key)
            elif value is not None and not was_present:
                added.append(key)
        if added:
            self._present.update(added)
        self._changes.update(changes)

    def iterate(self, stored: Stored, start: bytes, stop: bytes) -> Iterator[Item]:
        unchanged = self._unchanged(stored, start, stop)
        if not self._present or next(self._present.irange(start), stop) >= stop:
            return unchanged
        keys = self._present.irange(start, stop, inclusive=(True, False))
        changed = ((key, bytes(value)) for key in keys if (value := self._changes[key]) is not None)
        return heapq.merge(changed, unchanged)

    def _unchanged(self, stored: Stored, start: bytes, stop: bytes) -> Iterator[Item]:
        """Yield the stored items that no change hides, and remember long runs of the others."""
        run_start = start
        run_length = 0
        while start < stop:
            hidden_start, hidden_stop = self._next_hidden(start, stop)
            if start < hidden_start:
                for item in stored(start, hidden_start):
                    if item[0] in self._changes:
                        run_length += 1
                        continue
                    if run_length >= HIDDEN_KEYS:
                        self._hide(run_start, item[0])
                    run_start = item[0] + b"\x00"
                    run_length = 0
                    yield item
            if hidden_start < hidden_stop:
                run_length += HIDDEN_KEYS
            start = hidden_stop
        if run_length >= HIDDEN_KEYS:
            self._hide(run_start, stop)

    def _next_hidden(self, start: bytes, stop: bytes) -> tuple[bytes, bytes]:
        """Return the first hidden range between two keys, or an empty range at ``stop``."""
        if self._hidden:
            for each in self._hidden.islice(max(0, self._hidden.bisect_right(start) - 1)):
                if each >= stop:
                    break
                if self._hidden[each] > start:
                    return each, self._hidden[each]
        return stop, stop

    def _hide(self, start: bytes, stop: bytes) -> None:
        """Add a hidden range, and join it with those that it touches."""
        for each in self._hidden.irange(maximum=start, reverse=True):
            if self._hidden[each] >= start:
                start = each
            break
        for each in list(self._hidden.irange(start, stop)):
            stop = max(stop, self._hidden.pop(each))
        self._hidden[start] = stop
