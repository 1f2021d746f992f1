"""Iteration over stored items, merged with in-memory changes that are not stored yet."""

import heapq
from collections.abc import Callable, Iterator, Mapping
from weakref import WeakSet

from attrs import define, field
from sortedcontainers import SortedDict, SortedList

from uring.raft_node.store.value_log import Value

Item = tuple[bytes, bytes]
Stored = Callable[[bytes, bytes], Iterator[Item]]
"""A function that yields the stored items with ``start <= key < stop``, ignoring the overlay."""

HIDDEN_KEYS = 16
"""The minimum length of a run of overridden keys that iterations skip with a seek.  Stepping
through a shorter run is faster than seeking."""


@define(eq=False)
class Overlay:
    """A layer of in-memory changes that take precedence over the stored items.

    An iteration's cost depends on the number of keys it yields, not on the number of changes.
    Changes are sorted lazily when an iteration starts, so that writers do not pay for sorting.
    """

    unsorted: dict[bytes, Value | None] = field(factory=dict)
    """Changes made since the last iteration started; None marks a deletion.  The overlay's owner
    adds to this dict directly."""
    _sorted: _SortedChanges = field(factory=lambda: _SortedChanges(), init=False)
    _iterators: WeakSet[Iterator[Item]] = field(factory=WeakSet, init=False)
    """The live iterators over ``_sorted``.  If there are any, ``_sorted`` is copied before it is
    updated, so that they do not see the update."""

    def iterate(self, stored: Stored, start: bytes, stop: bytes) -> Iterator[Item]:
        """Yield the items with ``start <= key < stop``, with the overlay's changes applied.

        Changes made after this call are not visible to the iterator.
        """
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
    """The changed keys that have a value, i.e. were not deleted."""
    _hidden: SortedDict = field(factory=SortedDict)
    """The key ranges in which every stored key is overridden by a change, as a mapping from start
    to stop.  Iterations skip the stored items in these ranges.  Adjacent ranges are merged.  A
    range never becomes invalid, because changes are never removed from an overlay."""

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
        """Yield the stored items that no change overrides.

        Long runs of overridden keys are recorded in ``_hidden``, so later iterations skip them.
        """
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
        """Return the first range in ``_hidden`` that overlaps ``start`` to ``stop``.

        Return ``(stop, stop)`` if there is none.
        """
        if self._hidden:
            for each in self._hidden.islice(max(0, self._hidden.bisect_right(start) - 1)):
                if each >= stop:
                    break
                if self._hidden[each] > start:
                    return each, self._hidden[each]
        return stop, stop

    def _hide(self, start: bytes, stop: bytes) -> None:
        """Add a key range to ``_hidden``, merging it with ranges that it overlaps or touches."""
        for each in self._hidden.irange(maximum=start, reverse=True):
            if self._hidden[each] >= start:
                start = each
            break
        for each in list(self._hidden.irange(start, stop)):
            stop = max(stop, self._hidden.pop(each))
        self._hidden[start] = stop
