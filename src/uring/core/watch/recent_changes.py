"""Keeps the latest changes in memory, so that briefly interrupted watches need no disk read."""

from collections import deque
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter

from attrs import define, field

from uring.core.keyspace.changes import Change, Event, decode
from uring.core.keyspace.history import HistoryRecord
from uring.core.keyspace.records import SYSTEM
from uring.core.keyspace.state_machine import Applied
from uring.core.watch.subscription import Notification

TAIL_BYTES = 1 << 20
RECORD_OVERHEAD = 200
"""The estimated memory overhead of a history record, in bytes."""
PIECE_BYTES = 128 << 10
"""The number of bytes of change history to send to a lagging subscription at a time.  Sending that
much takes about 2 ms."""


def notifications(events: Sequence[Event]) -> Iterator[Notification]:
    """Wrap ``events`` in notifications.

    Each event gets its own notification, except that one revision's changes to system keys are
    grouped by their first two folders, such as ``ring/NAME``.  A watch gets whole notifications.
    """
    for revision, group in groupby(events, attrgetter("revision")):
        system: dict[tuple[bytes, ...], list[Change]] = {}
        for event in group:
            if type(event) is Change and event.name[:1] == SYSTEM:
                folders = event.name.split(b"/", 2)[:-1]
                system.setdefault(tuple(folders), []).append(event)
            else:
                yield Notification(revision, (event,), type(event) is Change)
        for changes in system.values():
            yield Notification(revision, changes)


@define(eq=False)
class History:
    """Tracks the range of readable revisions, and caches the latest history records."""

    last: int
    """The current revision."""
    floor: int
    """The oldest readable revision, or 0 if the history was never compacted."""
    _tail: deque[HistoryRecord] = field(factory=deque, init=False)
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
        """Return about PIECE_BYTES of changes, starting at ``revision``.

        Return an empty list if that revision is not cached.  History records are returned whole, so
        the result may start with earlier revisions.
        """
        if not self._tail or revision < self._tail[0].first:
            return []
        records: list[HistoryRecord] = []
        # Search backwards from the newest record, because most watches are nearly up to date.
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
        """Drop the cached records.  They can still be read from the stored history."""
        self._tail.clear()
        self._size = 0

    def reset(self, revision: int, floor: int) -> None:
        """Start over at ``revision``, after a snapshot has replaced the node's state."""
        self.release_memory()
        self.last = revision
        self.floor = floor


def _memory_of(record: HistoryRecord) -> int:
    return len(record.changes) + RECORD_OVERHEAD
