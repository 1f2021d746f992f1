"""One worker's view of the timers and the slots of one concurrency key."""

from __future__ import annotations

from bisect import bisect_left, insort
from itertools import count

from attrs import define, field

from uring.client.jobs.timers.due_queue import Due


@define(eq=False)
class Backlog:
    key: str
    known: dict[str, Due] = field(factory=dict)
    """The key's first entries, by their keys in the index."""
    last: str | None = None
    """If set, the entries after this one were left out, and must be read when they are needed."""
    complete_until: int = 0
    """No entry before this time is missing, even if the scan by time has not come that far."""
    slots: set[int] = field(factory=set)
    """The slots that are taken in the cluster."""
    taken: dict[str, int] = field(factory=dict)
    """The entries that this worker is claiming, and the slots that it has chosen for them."""
    turn: int | None = None
    """The round in which the key may start its next timer; see ``keyed_queue.py``."""
    _waiting: list[str] = field(factory=list, init=False)
    """The sorted keys of the other known entries."""

    @property
    def first(self) -> Due | None:
        return self.known[self._waiting[0]] if self._waiting else None

    @property
    def is_idle(self) -> bool:
        return not self.known and not self.slots and self.last is None

    def has(self, due: Due) -> bool:
        known = self.known.get(due.key)
        return known is not None and known.revision == due.revision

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
        """Forget the entries after ``last``, apart from those that are being claimed."""
        while self._waiting and self._waiting[-1] > last:
            del self.known[self._waiting.pop()]
        self.last = last

    def shrink(self, size: int) -> None:
        if len(self._waiting) > 2 * size:
            self.keep_until(self._waiting[size - 1])

    def has_fewer_than(self, size: int) -> bool:
        return len(self._waiting) < size

    def take(self) -> Due:
        """Return the first entry with a free slot.  Both stay reserved until the entry is gone."""
        slot = self.free_slot()
        key = self._waiting.pop(0)
        self.taken[key] = slot
        return self.known[key]._replace(slot=slot)

    def put_back(self, due: Due) -> None:
        if self.last is not None and due.key > self.last:
            self.remove(due.key)
        else:
            self.add(self.known[due.key])
