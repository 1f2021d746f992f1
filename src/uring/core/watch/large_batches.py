"""Splits large batches of events into parts, which are sent in separate reactor iterations.

A single revision can contain 10,000 events and 32 MiB.  Encoding all of it in one go would block
the reactor for half a second.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter

from msgspec.structs import replace

from uring.core.keyspace.changes import Change, Event
from uring.core.watch.subscription import Notification

LARGE_BYTES = 4 << 20
PART_BYTES = 1 << 20
"""Batches larger than LARGE_BYTES are split into parts of about PART_BYTES."""
EVENT_BYTES = 1500
"""The fixed cost of encoding an event, expressed as an equivalent number of value bytes."""

type Part = Sequence[Notification]


def size_of(events: Iterable[Event]) -> int:
    """Return the estimated cost of encoding ``events``, in bytes."""
    size = 0
    for each in events:
        size += EVENT_BYTES
        if type(each) is Change:
            size += len(each.name) + len(each.new) + len(each.old)
    return size


def is_larger(events: Sequence[Event], size: int) -> bool:
    """Return whether ``size_of(events)`` exceeds ``size``, without examining every event."""
    return size_of(events[: size // EVENT_BYTES + 1]) > size


def divide(notifications: Iterable[Notification]) -> Iterator[Part]:
    """Split ``notifications`` into parts, consuming the iterable lazily.

    Each part contains either whole revisions, or a fragment of one large revision.
    """
    part = list[Notification]()
    size = 0
    for _, group in groupby(notifications, attrgetter("revision", "is_kept")):
        for piece, added, is_whole in _divide_revision(group):
            if part and (not is_whole or size + added > PART_BYTES):
                yield part
                part = []
                size = 0
            if is_whole:
                part += piece
                size += added
            else:
                yield piece
    if part:
        yield part


def _divide_revision(notifications: Iterable[Notification]) -> Iterator[tuple[Part, int, bool]]:
    """Split one revision, and yield (part, size, whether the part is the whole revision)."""
    part = list[Notification]()
    size = 0
    is_whole = True
    for notification in notifications:
        if size >= PART_BYTES:
            yield [*part[:-1], replace(part[-1], has_more=True, encoded={})], size, False
            part = []
            size = 0
            is_whole = False
        part.append(notification)
        size += size_of(notification.events)
    yield part, size, is_whole
