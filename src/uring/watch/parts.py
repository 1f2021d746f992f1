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

from uring.keyspace.changes import Change, Event
from uring.watch.subscription import Notification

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
        if type(each) is Change:
            size += len(each.name) + len(each.new) + len(each.old) + EVENT_BYTES
    return size


def divide(batch: Sequence[Notification]) -> Iterator[Part]:
    """Yield parts with whole revisions, or with a part of a single large revision."""
    part, size = list[Notification](), 0
    for _, group in groupby(batch, attrgetter("revision", "is_kept")):
        revision = list(group)
        added = size_of([event for each in revision for event in each.events])
        if part and size + added > PART_BYTES:
            yield part
            part, size = [], 0
        if added > PART_BYTES:
            yield from _divide_revision(revision)
        else:
            part += revision
            size += added
    if part:
        yield part


def _divide_revision(notifications: Sequence[Notification]) -> Iterator[Part]:
    part, size = list[Notification](), 0
    for notification in notifications:
        if size >= PART_BYTES:
            yield [*part[:-1], replace(part[-1], has_more=True, encoded={})]
            part, size = [], 0
        part.append(notification)
        size += size_of(notification.events)
    yield part
