"""Large batches of events, which a subscription gets in parts.

One revision can have 10,000 events with 32 MiB.  Encoding them at once would keep the reactor for
half a second.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import TypeAlias

from msgspec.structs import replace

from uring.core.keyspace.changes import Change, Event
from uring.core.watch.subscription import Notification

LARGE_BYTES = 4 << 20
PART_BYTES = 1 << 20
"""The size from which a batch is divided, and the size of its parts."""
EVENT_BYTES = 1500
"""Encoding an event takes as long as encoding this many more bytes of its value."""

Part: TypeAlias = Sequence[Notification]


def size_of(events: Iterable[Event]) -> int:
    """Return a measure of the work for encoding ``events``."""
    size = 0
    for each in events:
        size += EVENT_BYTES
        if type(each) is Change:
            size += len(each.name) + len(each.new) + len(each.old)
    return size


def is_larger(events: Sequence[Event], size: int) -> bool:
    """Tell whether :func:`size_of` exceeds ``size``, without looking at all of many events."""
    return size_of(events[: size // EVENT_BYTES + 1]) > size


def divide(notifications: Iterable[Notification]) -> Iterator[Part]:
    """Yield parts with whole revisions, or with a part of a single large revision.

    ``notifications`` is read only as far as the next part needs it.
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
    """Yield the parts of a revision with their sizes, and whether that is the whole revision."""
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
