"""The types that describe a watch, its receiver, and its progress."""

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import Any, Protocol

from attrs import define, field, frozen
from msgspec import Struct

from uring.core.keyspace.changes import Change, Event
from uring.errors import UringError

type Pieces = Iterator[tuple[Sequence[Any], bool]]
"""An iterator over a snapshot, which yields (items, whether this is the last chunk)."""
FAILED = (
    "the watch has failed, and the reason was logged; if it fails again at the same revision, "
    "begin with a snapshot"
)


class Notification(Struct, eq=False):
    """A group of events that is delivered as a unit.

    Most notifications hold a single event.  All changes to system keys at one revision share a
    notification.
    """

    revision: int
    events: Sequence[Any]
    """The Change and FailedTxn objects.  For an event that is local to this node, the only item is
    a dictionary."""
    is_kept: bool = True
    """Whether the events are stored in the change history, from which a watch can be resumed."""
    texts: Sequence[bytes] = ()
    """A cache of the events as JSON, so that the API encodes them only once for all clients."""
    encoded: dict[object, Any] = {}
    """A cache of the messages that the APIs have encoded for batches that start with this
    notification.  Subscriptions with the same prefix receive the same Notification objects, so they
    share the cache."""
    has_more: bool = False
    """Whether this notification's revision continues in the next batch.  It is set only on the last
    notification of a batch, and such a batch contains no other revisions."""

    @property
    def resume_point(self) -> int:
        """The revision from which a client must resume if it missed this notification."""
        return resume_point(self.events[0])


def resume_point(event: Event) -> int:
    """Return the revision from which a client must resume if it missed ``event``."""
    # A failed transaction has no revision of its own.  It carries the revision of the preceding
    # change, which the client already has, so resume at the next revision.
    return event.revision + (type(event) is not Change)


@frozen(kw_only=True)
class Watch:
    prefix: bytes
    """The prefix of the key names to watch, or empty to watch this node's local events."""
    start: int | None = None
    """The first revision to deliver, or None to deliver only future changes."""
    read_snapshot: Callable[[Any], Pieces] | None = None
    """A function that reads a snapshot of the watched keys from a view of the state.  It runs in a
    thread.  A snapshot is sent if ``begins_with_snapshot`` is set, or if ``start`` has been
    compacted."""
    begins_with_snapshot: bool = False
    progress: float = 0.0
    """The number of idle seconds after which the client is sent a progress notification with the
    current revision.  0 disables these notifications."""
    accepts_parts: bool = False
    """Whether the sink allows one revision to be split over several batches.  See
    ``Notification.has_more``."""


class Sink(Protocol):
    """Receives a watch's events on behalf of a client connection.

    If a method raises, the watch ends with InternalError.  A subclass has to implement only
    ``full``, ``on_events`` and ``ended``.
    """

    @property
    def full(self) -> bool:
        """Whether the client's send buffer is full.

        Once the buffer has drained, the sink must call :meth:`Subscription.resume`.
        """

    def subscribed(self, revision: int) -> None:
        """Called when the watch starts.  ``revision`` is the current revision."""
        return

    def on_events(self, batch: Sequence[Notification]) -> bool | None:
        """Deliver a batch of events, in order.  Return False if all of them were filtered out."""

    def compacted(self, revision: int, oldest: int) -> None:
        """Called if the start revision was compacted.  A snapshot at ``revision`` will follow."""
        return

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        """Deliver one chunk of a snapshot taken at ``revision``."""
        return

    def progress(self, revision: int) -> None:
        """Called on an idle watch, to confirm that the client has all events up to ``revision``."""
        return

    def ended(self, error: UringError, resume: int | None) -> None:
        """Called when the watch ends with ``error``.

        If the client starts a new watch at revision ``resume``, it misses no events.  ``resume`` is
        None if the watch cannot be resumed.
        """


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
    """The parts of a large batch that have not been sent to a subscription yet."""

    parts: Iterator[Sequence[Notification]]
    """The remaining parts.  Subscriptions with the same prefix share them, and each part is built
    only when it is first needed."""
    following: int
    """The revision at which the subscription continues after the batch."""


@define(eq=False)
class Subscription:
    """An active watch and its progress.  Only the Hub modifies it."""

    watch: Watch
    sink: Sink
    next: int
    """The next revision to send.  It is not kept up to date while the mode is LIVE."""
    last_event_at: float
    """The time on the node's clock at which the subscription last sent a message, started, or fell
    behind."""
    mode: Mode = Mode.BEHIND
    is_fresh: bool = True
    """Whether nothing has been sent to the client yet.  If the changes that a fresh subscription
    needs have been compacted, it can get a snapshot instead.  Any other subscription is ended."""
    is_reading: bool = False
    """Whether a thread is currently reading history or a snapshot for this subscription."""
    is_queued: bool = False
    snapshot: Snapshot | None = None
    backlog: Backlog | None = None
    on_resume: Callable[[Subscription], None] = field(default=lambda subscription: None)
    on_close: Callable[[Subscription], None] = field(default=lambda subscription: None)

    @property
    def missing(self) -> int | None:
        """The first revision that has not been sent, or None if the watch is up to date."""
        return None if self.mode is Mode.LIVE else self.next

    def resume(self) -> None:
        self.on_resume(self)

    def close(self) -> None:
        self.on_close(self)
