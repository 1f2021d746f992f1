"""Watch requests, and the progress of each subscription."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Any, Protocol, TypeAlias

from attrs import define, field, frozen
from msgspec import Struct

from uring.core.keyspace.changes import Change, Event
from uring.errors import UringError

Pieces: TypeAlias = Iterator[tuple[Sequence[Any], bool]]
"""Items of a snapshot, and whether they are the last ones."""
FAILED = (
    "the watch has failed, and the reason was logged; if it fails again at the same revision, "
    "begin with a snapshot"
)


class Notification(Struct, eq=False):
    """Events that a watch gets together: one, or all changes of the system's keys in a revision."""

    revision: int
    events: Sequence[Any]
    """Changes and FailedTxns; for events of this node only, one dictionary."""
    is_kept: bool = True
    """Whether the history has the events, so that a client can resume after them."""
    texts: Sequence[bytes] = ()
    """The events as JSON: the API encodes them once for all clients."""
    encoded: dict[object, Any] = {}
    """The messages that APIs have made of batches that begin with this notification.  All
    subscriptions with the same prefix get the same objects."""
    has_more: bool = False
    """Whether this ends a batch, and the next batch has more events of the same revision.  Each of
    these batches then has only this revision."""

    @property
    def resume_point(self) -> int:
        """The revision from which a client must continue that has not got this notification."""
        return resume_point(self.events[0])


def resume_point(event: Event) -> int:
    """Return the revision from which a client must continue that has not got ``event``."""
    # The revision of a failed transaction is that of the change before it.
    return event.revision + (type(event) is not Change)


@frozen(kw_only=True)
class Watch:
    prefix: bytes
    """The beginning of the names of the keys; empty for events of this node only."""
    start: int | None = None
    """The first revision; None for the next one."""
    read_snapshot: Callable[[Any], Pieces] | None = None
    """Reads the keys from a view of the state, in a thread.  It is used if the history no longer
    has ``start``."""
    begins_with_snapshot: bool = False
    progress: float = 0.0
    """Seconds without events after which the client gets the present revision; 0 for never."""
    accepts_parts: bool = False
    """Whether the sink can take a revision in several batches; see ``Notification.has_more``."""


class Sink(Protocol):
    """The connection of a client.  If a method raises, the watch ends with InternalError.

    A subclass needs only ``full``, ``on_events`` and ``ended``.
    """

    @property
    def full(self) -> bool:
        """Whether the client does not read.  Call :meth:`Subscription.resume` when it does."""

    def subscribed(self, revision: int) -> None:
        """The watch begins, and the state is at ``revision``."""
        return

    def on_events(self, batch: Sequence[Notification]) -> bool | None:
        """These events happened, in this order.  Return False if none was sent to the client."""

    def compacted(self, revision: int, oldest: int) -> None:
        """The first revision is no longer kept: a snapshot at ``revision`` follows."""
        return

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        """A piece of the state at ``revision``."""
        return

    def progress(self, revision: int) -> None:
        """The client has all events up to ``revision``."""
        return

    def ended(self, error: UringError, resume: int | None) -> None:
        """The watch has ended.  The client misses nothing if it continues from ``resume``."""


class Mode(Enum):
    """Where a subscription gets its events from."""

    LIVE = "events are sent when they are applied"
    BEHIND = "events are read from the history"
    WAITING = "this node has not reached the first revision yet"
    SNAPSHOT = "the state is sent first"
    ENDED = "no events are sent any more"


@define(eq=False)
class Snapshot:
    revision: int
    view: Any
    pieces: Pieces
    began: float


@define(eq=False)
class Backlog:
    """The parts of a large batch that a subscription has not got yet."""

    parts: Iterator[Sequence[Notification]]
    """Each part is made when the first subscription needs it."""
    following: int
    """The revision after the batch."""


@define(eq=False)
class Subscription:
    """A watch and its progress.  Only the hub changes it."""

    watch: Watch
    sink: Sink
    next: int
    """The first revision that was not sent.  It is not updated while the mode is LIVE."""
    last_event_at: float
    """When the client got the last message, or when the subscription began or fell behind; seconds
    of the node's clock."""
    mode: Mode = Mode.BEHIND
    is_fresh: bool = True
    """Whether nothing was sent yet, so that a snapshot may replace missing events."""
    is_reading: bool = False
    """Whether a thread reads for this subscription."""
    is_queued: bool = False
    snapshot: Snapshot | None = None
    backlog: Backlog | None = None
    on_resume: Callable[[Subscription], None] = field(default=lambda subscription: None)
    on_close: Callable[[Subscription], None] = field(default=lambda subscription: None)

    @property
    def missing(self) -> int | None:
        """The first revision that was not sent, None if the watch is up to date."""
        return None if self.mode is Mode.LIVE else self.next

    def resume(self) -> None:
        self.on_resume(self)

    def close(self) -> None:
        self.on_close(self)
