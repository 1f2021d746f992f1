"""One worker's cache of a concurrency key's waiting timers and occupied slots.

Each running timer occupies one of its key's numbered *slots*, which enforces ``per_key``.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from itertools import count

from attrs import define, field

from uring.client.jobs.timers.due_queue import Due
from uring.core.recipes.timer_status import is_late


@define(eq=False)
class Backlog:
    key: str
    known: dict[str, Due] = field(factory=dict)
    """The cached index entries of this concurrency key's earliest timers, by index key."""
    last: str | None = None
    """The index key after which entries are not cached and must be read later, or None."""
    complete_until: int = 0
    """Entries due before this time have been read, even if the scan by time is still behind."""
    slots: set[int] = field(factory=set)
    """The numbers of the concurrency slots that running timers occupy, in all workers."""
    slots_changed_at: float = 0.0
    """When a slot was last taken or freed, on the runtime's clock."""
    taken: dict[str, int] = field(factory=dict)
    """Maps each index entry that this worker is claiming to the slot chosen for it."""
    turn: int | None = None
    """The round in which this concurrency key may start its next timer; see ``keyed_queue.py``."""
    _waiting: list[str] = field(factory=list, init=False)
    """The sorted index keys of the cached entries that this worker is not claiming."""

    @property
    def first(self) -> Due | None:
        return self.known[self._waiting[0]] if self._waiting else None

    @property
    def is_idle(self) -> bool:
        return not self.known and not self.slots and self.last is None

    def has(self, due: Due) -> bool:
        known = self.known.get(due.key)
        return known is not None and known.revision == due.revision

    def has_late_timers(self, now: int) -> bool:
        return any(is_late(each.time, now) for each in self.known.values())

    def free_slot(self) -> int:
        chosen = set(self.taken.values())
        return next(it for it in count() if it not in self.slots and it not in chosen)

    def add(self, due: Due) -> None:
        self.remove(due.key)
        self.known[due.key] = due
        insort(self._waiting, due.key)

    def remove(self, key: str) -> None:
        if self.known.pop(key, None) is not None and self.taken.pop(key, None) is None:
            del self._waiting[bisect_left(self._waiting, key)]

    def keep_until(self, last: str) -> None:
        """Drop the cached entries after the index key ``last``, except those being claimed."""
        while self._waiting and self._waiting[-1] > last:
            del self.known[self._waiting.pop()]
        self.last = last

    def shrink(self, size: int) -> None:
        if len(self._waiting) > 2 * size:
            self.keep_until(self._waiting[size - 1])

    def has_fewer_than(self, size: int) -> bool:
        return len(self._waiting) < size

    def take(self) -> Due:
        """Reserve the earliest waiting entry and a free slot, and return the entry with that slot.

        Both stay reserved until the entry is removed or put back.
        """
        slot = self.free_slot()
        key = self._waiting.pop(0)
        self.taken[key] = slot
        return self.known[key]._replace(slot=slot)

    def put_back(self, due: Due) -> None:
        if self.last is not None and due.key > self.last:
            self.remove(due.key)
        else:
            self.add(self.known[due.key])
