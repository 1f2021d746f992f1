"""One worker's cache of a concurrency key's waiting timers and occupied slots.

Each running timer occupies one of its key's numbered *slots*, which enforces ``per_key``.
"""

from bisect import bisect_left, insort
from contextlib import suppress
from itertools import count, islice

import msgspec
from attrs import define, field

from uring.client.jobs.timers.queues.due_queue import Due
from uring.core.recipes.jobs.timer_status import is_late
from uring.core.recipes.jobs.timers import Entry

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(list[tuple[str, int, int, int, str, int, str | None]])


@define(eq=False, weakref_slot=False)
class _Contents:
    known: dict[str, Due] = field(factory=dict)
    waiting: list[str] = field(factory=list)
    """The sorted index keys of the cached entries that this worker is not claiming."""
    slots: set[int] = field(factory=set)
    taken: dict[str, int] = field(factory=dict)


@define(eq=False, weakref_slot=False)
class Backlog:
    key: str
    last: str | None = None
    """The index key after which entries are not cached and must be read later, or None."""
    complete_until: int = 0
    """Entries due before this time have been read, even if the scan by time is still behind."""
    slots_changed_at: float = 0.0
    """When a slot was last taken or freed, on the runtime's clock."""
    turn: int | None = None
    """The round in which this concurrency key may start its next timer; see ``keyed_queue.py``."""
    _contents: _Contents | bytes = field(factory=_Contents, init=False)

    @property
    def known(self) -> dict[str, Due]:
        """The cached index entries of this concurrency key's earliest timers, by index key."""
        return self._unpacked().known

    @property
    def slots(self) -> set[int]:
        """The numbers of the concurrency slots that running timers occupy, in all workers."""
        return self._unpacked().slots

    @property
    def taken(self) -> dict[str, int]:
        """Maps each index entry that this worker is claiming to the slot chosen for it."""
        return self._unpacked().taken

    @property
    def _waiting(self) -> list[str]:
        return self._unpacked().waiting

    def pack(self) -> None:
        """If no timer is running, store the entries in a seventh of the memory until next used."""
        contents = self._contents
        if isinstance(contents, bytes) or contents.slots or contents.taken:
            return
        rows = []
        for due in map(contents.known.__getitem__, contents.waiting):
            if not due.key.endswith(due.name):
                return
            entry = due.entry
            name_start = len(due.key) - len(due.name)
            rows.append(
                (due.key, name_start, due.revision, due.time, entry.id, entry.crashes, entry.zone)
            )
        with suppress(OverflowError):  # a damaged entry can have any number
            self._contents = _ENCODER.encode(rows)

    def _unpacked(self) -> _Contents:
        contents = self._contents
        if isinstance(contents, bytes):
            rows = _DECODER.decode(contents)
            contents = _Contents()
            for key, name_start, revision, time, timer_id, crashes, zone in rows:
                entry = Entry(timer_id, crashes, zone)
                contents.known[key] = Due(key, revision, time, key[name_start:], entry, self.key)
                contents.waiting.append(key)
            self._contents = contents
        return contents

    @property
    def first(self) -> Due | None:
        contents = self._unpacked()
        return contents.known[contents.waiting[0]] if contents.waiting else None

    @property
    def is_idle(self) -> bool:
        return not self.known and not self.slots and self.last is None

    def has(self, due: Due) -> bool:
        known = self.known.get(due.key)
        return known is not None and known.revision == due.revision

    def has_late_timers(self, now: int) -> bool:
        contents = self._contents
        has_late = any(is_late(each.time, now) for each in self.known.values())
        self._contents = contents  # stay packed, because this is asked of every backlog
        return has_late

    def count_due(self, now: int, most: int) -> int:
        known = self.known
        return sum(known[key].time <= now for key in islice(self._waiting, most))

    def free_slot(self) -> int:
        slots = self.slots
        chosen = set(self.taken.values())
        return next(it for it in count() if it not in slots and it not in chosen)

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
