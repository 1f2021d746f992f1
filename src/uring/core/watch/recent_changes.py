"""The newest changes in memory, for watches that were interrupted only for a moment."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter

from attrs import define, field

from uring.core.keyspace.changes import Change, Event, decode
from uring.core.keyspace.history import Record
from uring.core.keyspace.records import SYSTEM
from uring.core.keyspace.state_machine import Applied
from uring.core.watch.subscription import Notification

TAIL_BYTES = 1 << 20
RECORD_OVERHEAD = 200
"""The estimated memory of a record in addition to its changes, in bytes."""
PIECE_BYTES = 128 << 10
"""The size of the changes that a subscription gets in one turn, in about 2 ms."""


def notifications(events: Sequence[Event]) -> Iterator[Notification]:
    """Yield the notifications about ``events`` for subscriptions."""
    for revision, group in groupby(events, attrgetter("revision")):
        system = []
        for event in group:
            if type(event) is Change and event.name[:1] == SYSTEM:
                system.append(event)
            else:
                yield Notification(revision, (event,), type(event) is Change)
        if system:
            yield Notification(revision, system)


@define(eq=False)
class History:
    """The range of revisions that the state has, and the newest records of changes."""

    last: int
    """The present revision."""
    floor: int
    """The oldest revision that can be read, 0 if there was no compaction."""
    _tail: deque[Record] = field(factory=deque, init=False)
    _size: int = field(default=0, init=False)

    @property
    def next(self) -> int:
        return self.last + 1

    def append(self, applied: Applied) -> None:
        """Add the changes of one log entry."""
        for record in applied.records:
            self._tail.append(record)
            self._size += _memory_of(record)
            self.last = record.last
        self.floor = max(applied.floor, self.floor)
        while self._size > TAIL_BYTES:
            self._size -= _memory_of(self._tail.popleft())

    def recent(self, revision: int) -> list[Change]:
        """Return some changes from ``revision`` on if they are in memory, otherwise none.

        The first ones may be older.
        """
        if not self._tail or revision < self._tail[0].first:
            return []
        records: list[Record] = []
        # Most readers are nearly up to date, so the search begins with the newest record.
        for record in reversed(self._tail):
            if record.last < revision:
                break
            records.append(record)
        found: list[Change] = []
        size = 0
        while records and size < PIECE_BYTES:
            record = records.pop()
            size += len(record.changes)
            found += decode(record.changes)
        return found

    def release_memory(self) -> None:
        """Forget the changes in memory, because the state has them, too."""
        self._tail.clear()
        self._size = 0

    def reset(self, revision: int, floor: int) -> None:
        """Continue after another state, at ``revision``, has replaced the present one."""
        self.release_memory()
        self.last = revision
        self.floor = floor


def _memory_of(record: Record) -> int:
    return len(record.changes) + RECORD_OVERHEAD
