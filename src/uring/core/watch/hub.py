"""Delivers key changes to watch subscriptions.

A *live* subscription is up to date, and receives each change as it is applied.  A *lagging*
subscription catches up by reading the change history in chunks, called *pieces*.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice, repeat, tee
from typing import Any

from attrs import define, field
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.history import read
from uring.core.keyspace.state_machine import Applied
from uring.core.watch import large_batches
from uring.core.watch.history_cache import Piece, PieceCache
from uring.core.watch.prefix_index import PrefixIndex
from uring.core.watch.recent_changes import PIECE_BYTES, History, notifications
from uring.core.watch.subscription import (
    FAILED,
    Backlog,
    Mode,
    Notification,
    Sink,
    Snapshot,
    Subscription,
    Watch,
    resume_point,
)
from uring.core.watch.timeouts import expired_timeout
from uring.errors import InternalError, Overloaded, Unavailable, UringError

SWEEP_SECONDS = 0.5
SNAPSHOTS_MAX = 4
"""The maximum number of watches that may be receiving a snapshot at the same time.  Other watches
that need a snapshot wait."""
LIVE_EVENTS = 10_000
"""The number of events that one call of ``publish`` may send, summed over all subscriptions.
Beyond this limit, only small batches are still sent immediately."""
SMALL_BATCH = 100
"""The maximum number of events in a batch that is still sent immediately once LIVE_EVENTS is
exceeded.  A subscription with a larger batch falls behind, and later reads those events from the
change history."""
BYTES_PER_EVENT = 512
"""For the limits LIVE_EVENTS and SMALL_BATCH, this many bytes of values count as one event."""
TURN_BYTES = 512 << 10
"""The number of bytes of change history that may be sent to lagging subscriptions in one reactor
iteration.  Sending that much takes a few milliseconds."""
VISIT_BYTES = 1000
"""The overhead of serving one subscription, in bytes that are charged against TURN_BYTES."""
SEARCH_BYTES = 100
"""The overhead of searching one cached chunk of the history, also charged against TURN_BYTES."""
CACHE_SECONDS = 10.0
"""How long a chunk of the change history stays cached after its last use."""


def _weight_of(batch: Sequence[Notification]) -> int:
    """Return the size of ``batch`` in events, counting large values as extra events."""
    changes = [event for each in batch for event in each.events if type(event) is Change]
    return len(batch) + sum([len(each.new) + len(each.old) for each in changes]) // BYTES_PER_EVENT


@define(eq=False)
class Hub:
    """Manages all of a node's subscriptions.  Call its methods only from the reactor thread."""

    clock: Any
    history: History
    submit: Callable[[Callable[[], Any], Callable[[Any], None]], None]
    """Runs a job in a worker thread, and passes its result to a callback.  Jobs run in order."""
    open_view: Callable[[], Any | None]
    """Opens a read-only view of the current state.  Returns None while the state is being
    replaced."""
    read: Callable[[Callable[[Any], Any], Callable[[Any], None]], bool]
    """Reads the state in a thread.  The first argument is called in the thread with a view of the
    state, and the second is called with the result.  While a Raft snapshot is replacing the state,
    ``read`` does nothing and returns False."""
    refusal: Callable[[], UringError | None] = lambda: None
    """Returns an error if the node must not send replicated changes at the moment, or else None."""
    guarded: Callable[[Callable[[], None]], None] = lambda work: work()
    """Wraps callbacks from the reactor and from threads, so that an exception stops the node."""
    log: Logger = field(factory=lambda: Logger(namespace="uring.watch"))
    _live: PrefixIndex = field(factory=PrefixIndex, init=False)
    _local: dict[Subscription, None] = field(factory=dict, init=False)
    """The subscriptions to this node's local events, which are not replicated."""
    _all: dict[Subscription, None] = field(factory=dict, init=False)
    _waiting: dict[Subscription, None] = field(factory=dict, init=False)
    _queue: deque[Subscription] = field(factory=deque, init=False)
    """The lagging subscriptions whose clients are ready for more events.  They are served
    round-robin, with one chunk of the history at a time."""
    _blocked: deque[Subscription] = field(factory=deque, init=False)
    """The subscriptions that wait for the current history read to finish.  Only one read runs at a
    time, and it may return the chunk that they need."""
    _is_reading: bool = field(default=False, init=False)
    _pieces: PieceCache = field(factory=PieceCache, init=False)
    _work_done: float = field(default=0.0, init=False)
    _working: Any = field(default=None, init=False)
    _snapshots: int = field(default=0, init=False)
    _snapshots_wanted: dict[Subscription, None] = field(factory=dict, init=False)
    """Subscriptions waiting to start a snapshot, because SNAPSHOTS_MAX are already in progress."""
    _swept: float = field(default=0.0, init=False)

    # -- interface of the API ----------------------------------------------------------------------

    def subscribe(self, watch: Watch, sink: Sink) -> Subscription:
        """Start a watch, and return its subscription.

        ``sink.subscribed`` is called immediately.  No other method of the sink is called until this
        method has returned.
        """
        subscription = Subscription(
            watch,
            sink,
            next=self.history.next if watch.start is None else max(2, watch.start),
            last_event_at=self.clock.seconds(),
            on_resume=self._resumed,
            on_close=self._drop,
        )
        sink.subscribed(self.history.next - 1)
        self._all[subscription] = None
        if watch.start is None and not watch.begins_with_snapshot:
            self._go_live(subscription)
        else:
            self._enqueue(subscription)
        return subscription

    def count(self, prefix: bytes) -> int:
        """Return the number of subscriptions to keys with ``prefix``."""
        return sum(each.watch.prefix.startswith(prefix) for each in self._all if each.watch.prefix)

    # -- interface of the node ---------------------------------------------------------------------

    def publish(self, applied: Sequence[Applied]) -> None:
        """Send the events of newly applied log entries to the live subscriptions."""
        for each in applied:
            self.history.append(each)
        events = [event for each in applied for event in each.events] if self._all else []
        watched = events and self._live.candidates(events)
        if not (watched or (events and self._waiting)):
            return
        if not self._may_send(resume_point(events[0])):
            return
        now = self.clock.seconds()
        if watched:
            self._publish(watched, now)
        for subscription in list(self._waiting):
            if subscription.next <= self.history.next:
                del self._waiting[subscription]
                self._enqueue(subscription)

    def publish_local(self, event: dict[str, object]) -> None:
        notification = Notification(self.history.next - 1, (event,), False)
        for subscription in list(self._local):
            if subscription.sink.full:
                self._end(subscription, Overloaded("the client reads events too slowly"), None)
            else:
                self._send(subscription, [notification], self.clock.seconds())

    def sweep(self) -> None:
        """Send progress notifications and enforce timeouts.  Call this on every tick."""
        now = self.clock.seconds()
        if now - self._swept < SWEEP_SECONDS:
            return
        self._swept = now
        self._pieces.expire(now - CACHE_SECONDS)
        self._may_send()
        for subscription in list(self._all):
            idle = now - subscription.last_event_at
            if subscription.mode is Mode.LIVE:
                every = subscription.watch.progress
                if every and idle >= every and not subscription.sink.full:
                    subscription.last_event_at = now
                    self._call(subscription, "progress", self.history.next - 1)
            else:
                self._end_if_late(subscription, now)

    def state_replaced(self, revision: int, floor: int) -> None:
        """Resume the subscriptions after a Raft snapshot has replaced this node's state.

        This node never applied the changes that led up to ``revision``, so the subscriptions must
        read them from the history.
        """
        following = self.history.next
        self.history.reset(revision, floor)
        self._pieces = PieceCache()
        for subscription in list(self._all):
            if subscription.snapshot:
                reason = "the state of this node was replaced; read the snapshot again"
                resume = self._resume_point(subscription, following)
                self._end(subscription, Unavailable(reason), resume)
            elif subscription.mode is not Mode.LIVE:
                self._enqueue(subscription)
            elif subscription.watch.prefix:
                self._fall_behind(subscription, following)
                self._enqueue(subscription)

    def end(self, error: UringError, following: int | None = None, local: bool = False) -> None:
        """End all watches on keys, and report ``error`` to their clients.

        If ``local`` is true, also end the watches on this node's local events.  ``following`` is
        the first revision that has not been sent to the live subscriptions.
        """
        for subscription in list(self._all):
            if subscription.watch.prefix or local:
                resume = self._resume_point(subscription, following or self.history.next)
                self._end(subscription, error, resume)

    def _may_send(self, following: int | None = None) -> bool:
        """Return whether this node may still send key changes to its clients.

        If it may not, also end all watches on keys, with the error that ``refusal`` returns.
        """
        problem = self.refusal()
        if problem is not None:
            self.end(problem, following)
        return problem is None

    def stop(self) -> None:
        self.end(Unavailable("the node is stopping"), local=True)
        if self._working is not None and self._working.active():
            self._working.cancel()

    # -- live subscriptions ------------------------------------------------------------------------

    def _go_live(self, subscription: Subscription) -> None:
        subscription.mode = Mode.LIVE
        if subscription.watch.prefix:
            self._live.add(subscription)
        else:
            self._local[subscription] = None

    def _publish(self, events: Sequence[Event], now: float) -> None:
        if large_batches.is_larger(events, large_batches.LARGE_BYTES):
            matches = self._match_large(events)
        else:
            matches = self._live.match(notifications(events))
        sent = 0
        weight = 0
        weighed = None
        for subscription, batch in matches:
            # Subscriptions with the same prefix are consecutive and share one batch object, so
            # compute the batch's size only once.
            if batch is not weighed:
                weight = _weight_of(batch)
                weighed = batch
            is_late = sent >= LIVE_EVENTS and weight > SMALL_BATCH
            self._send_live(subscription, batch, now, is_late)
            sent += weight

    def _send_live(
        self, subscription: Subscription, batch: list[Notification], now: float, is_late: bool
    ) -> None:
        if subscription.mode is not Mode.LIVE:
            # While the events were being published, another subscription's sink closed this
            # subscription.
            return
        if subscription.sink.full or is_late:
            self._fall_behind(subscription, batch[0].resume_point)
            if not subscription.sink.full:
                self._enqueue(subscription)
        else:
            self._send(subscription, batch, now)

    def _fall_behind(self, subscription: Subscription, following: int) -> None:
        subscription.next = following
        subscription.mode = Mode.BEHIND
        subscription.last_event_at = self.clock.seconds()
        self._live.remove(subscription)

    def _send(self, subscription: Subscription, batch: Sequence[Notification], now: float) -> None:
        subscription.is_fresh = False
        try:  # This duplicates _call(), whose overhead is too high for this hot path.
            if subscription.sink.on_events(batch) is not False:
                subscription.last_event_at = now
        except Exception:
            self._failed(subscription, batch[0].resume_point if subscription.watch.prefix else None)

    def _call(self, subscription: Subscription, method: str, *arguments: Any) -> Any:
        """Call a method of the sink.  If it raises, end only this subscription."""
        try:
            return getattr(subscription.sink, method)(*arguments)
        except Exception:
            self._failed(subscription, self._resume_point(subscription, self.history.next))

    def _failed(self, subscription: Subscription, resume: int | None) -> None:
        self.log.failure("a watch failed with an unexpected error")
        # If the subscription has already ended, do not notify the sink again.
        if subscription.mode is not Mode.ENDED:
            self._end(subscription, InternalError(FAILED), resume)

    # -- lagging subscriptions ---------------------------------------------------------------------

    def _resumed(self, subscription: Subscription) -> None:
        if subscription.mode in (Mode.BEHIND, Mode.SNAPSHOT):
            self._enqueue(subscription)

    def _enqueue(self, subscription: Subscription) -> None:
        if subscription.is_queued or subscription.mode is Mode.ENDED:
            return
        subscription.is_queued = True
        self._queue.append(subscription)
        self._work_later()

    def _next_queue(self) -> deque[Subscription]:
        return self._blocked if self._blocked and not self._is_reading else self._queue

    def _work_later(self) -> None:
        if self._working is None and self._next_queue():
            self._working = self.clock.callLater(0, self.guarded, self._work)

    def _work(self) -> None:
        """Send one chunk of history to each queued subscription, until TURN_BYTES is used up."""
        self._working = None
        self._work_done = 0
        self._may_send()
        for _ in range(len(self._blocked) + len(self._queue)):
            queue = self._next_queue()
            if not queue or self._work_done >= TURN_BYTES:
                break
            subscription = queue.popleft()
            subscription.is_queued = False
            self._work_done += VISIT_BYTES
            self._advance(subscription)
        self._work_later()

    def _advance(self, subscription: Subscription) -> None:
        if subscription.mode in (Mode.ENDED, Mode.LIVE) or subscription.is_reading:
            return
        if subscription.backlog is not None:
            if not subscription.sink.full:
                self._send_part(subscription, subscription.backlog)
            return
        if subscription.mode is Mode.SNAPSHOT:
            if not subscription.sink.full:
                self._read_snapshot(subscription)
            return
        watch = subscription.watch
        wanted = subscription.next
        following = self.history.next
        is_missed = wanted < self.history.floor
        may_skip = watch.begins_with_snapshot or (is_missed and watch.read_snapshot is not None)
        if subscription.is_fresh and may_skip:
            self._begin_snapshot(subscription)
        elif wanted > following:
            subscription.mode = Mode.WAITING
            self._waiting[subscription] = None
        elif is_missed:
            reason = "the client reads too slowly: the next changes were compacted"
            self._end(subscription, Overloaded(reason), wanted)
        elif wanted == following:
            self._go_live(subscription)
        else:
            subscription.mode = Mode.BEHIND
            if not subscription.sink.full:
                self._catch_up(subscription)

    def _catch_up(self, subscription: Subscription) -> None:
        """Send a lagging subscription its next chunk of history, or start reading it from disk.

        Cached chunks that contain no keys with the subscription's prefix are skipped.
        """
        now = self.clock.seconds()
        prefix = subscription.watch.prefix
        wanted, piece, searched = self._pieces.skip(subscription.next, prefix, now)
        self._work_done += searched * SEARCH_BYTES
        subscription.next = wanted
        if wanted == self.history.next:
            self._go_live(subscription)
            return
        first = wanted if piece is None else max(piece.first, self.history.floor)
        if piece is None or not piece.changes:
            piece = Piece.of(self.history.recent(first))
            if piece is None:
                self._read_piece(subscription, first)
                return
            self._pieces.add(piece, now)
            self._work_done += piece.size
        self._send_piece(subscription, piece)
        self._enqueue(subscription)

    def _read_piece(self, subscription: Subscription, first: int) -> None:
        if self._is_reading:
            subscription.is_queued = True
            self._blocked.append(subscription)
            return
        self._is_reading = True
        subscription.is_reading = True
        if not self.read(
            lambda view: Piece.of(read(view, first, PIECE_BYTES)),
            lambda result: self.guarded(lambda: self._was_read(subscription, result)),
        ):
            # A Raft snapshot is replacing the state.  The next call of sweep() will retry the read.
            self._is_reading = False
            subscription.is_reading = False

    def _was_read(self, subscription: Subscription, result: Piece | Failure | None) -> None:
        self._is_reading = False
        subscription.is_reading = False
        self._work_later()
        if subscription.mode is Mode.ENDED or not self._may_send():
            return
        wanted = subscription.next
        floor = self.history.floor
        is_missing = isinstance(result, Failure)
        if isinstance(result, Failure):
            self.log.warn(
                "cancelling a watch because the history could not be read: {why}",
                why=result.getErrorMessage(),
            )
        elif result and result.first <= wanted:
            self._pieces.add(result, self.clock.seconds())
            self._send_piece(subscription, result)
        elif wanted <= floor:
            # The history has no record of the wanted revision.  If the revision is below the floor
            # (the oldest readable one), it was compacted during the read, and _advance() deals with
            # that.  If it is the floor itself, a recovery jumped to it without changing any key, so
            # skip it.
            subscription.next += wanted == floor
        else:
            is_missing = True
        if is_missing:
            reason = "the next changes cannot be read here; resume on another node"
            self._end(subscription, Unavailable(reason), wanted)
        self._enqueue(subscription)

    def _send_piece(self, subscription: Subscription, piece: Piece) -> None:
        batch = piece.select(subscription.watch.prefix, subscription.next)
        self._work_done += piece.size * len(batch) / len(piece.changes)
        subscription.next = max(subscription.next, piece.last + 1)
        is_large = (
            piece.size + piece.names_size + len(batch) * large_batches.EVENT_BYTES
            > large_batches.LARGE_BYTES
        )
        if batch and is_large and subscription.watch.accepts_parts:
            backlog = Backlog(large_batches.divide(batch), subscription.next)
            self._begin_parts(subscription, backlog, batch[0].resume_point)
        elif batch:
            self._send(subscription, batch, self.clock.seconds())

    # -- large batches -----------------------------------------------------------------------------

    def _match_large(
        self, events: Sequence[Event]
    ) -> Iterator[tuple[Subscription, list[Notification]]]:
        """Match a large list of events against the live subscriptions.

        If a subscription's matching events are large and it accepts parts, start sending them in
        parts.  For every other subscription with matches, yield (subscription, notifications).
        """
        for subscriptions, matching in self._live.select(events):
            if large_batches.is_larger(matching, large_batches.PART_BYTES):
                accepting = [each for each in subscriptions if each.watch.accepts_parts]
                copies = tee(large_batches.divide(notifications(matching)), len(accepting))
                for subscription, divided in zip(accepting, copies, strict=True):
                    backlog = Backlog(divided, self.history.next)
                    self._begin_parts(subscription, backlog, resume_point(matching[0]))
            if others := [each for each in subscriptions if each.mode is Mode.LIVE]:
                yield from zip(others, repeat(list(notifications(matching))))

    def _begin_parts(self, subscription: Subscription, backlog: Backlog, first: int) -> None:
        """Queue a large batch to be sent in parts.  ``first`` is the batch's first revision."""
        subscription.backlog = backlog
        self._fall_behind(subscription, first)
        self._enqueue(subscription)

    def _send_part(self, subscription: Subscription, backlog: Backlog) -> None:
        part = next(backlog.parts, None)
        if part is None:
            subscription.next = backlog.following
            subscription.backlog = None
        else:
            subscription.next = part[-1].revision + (not part[-1].has_more)
            self._work_done += large_batches.PART_BYTES
            self._send(subscription, part, self.clock.seconds())
        self._enqueue(subscription)

    # -- snapshots ---------------------------------------------------------------------------------

    def _begin_snapshot(self, subscription: Subscription) -> None:
        watch = subscription.watch
        if self._snapshots >= SNAPSHOTS_MAX:
            self._snapshots_wanted[subscription] = None
            return
        self._snapshots_wanted.pop(subscription, None)
        view = self.open_view()
        if view is None or watch.read_snapshot is None:
            return  # The next call of sweep() will retry.
        self._snapshots += 1
        revision = self.history.next - 1
        subscription.mode = Mode.SNAPSHOT
        subscription.snapshot = Snapshot(
            revision, view, watch.read_snapshot(view), self.clock.seconds()
        )
        if not watch.begins_with_snapshot:
            self._call(subscription, "compacted", revision, self.history.floor)
        self._enqueue(subscription)

    def _read_snapshot(self, subscription: Subscription) -> None:
        snapshot = subscription.snapshot
        assert snapshot is not None
        subscription.is_reading = True
        self.submit(
            lambda: next(snapshot.pieces),
            lambda result: self.guarded(lambda: self._piece_read(subscription, snapshot, result)),
        )

    def _piece_read(self, subscription: Subscription, snapshot: Snapshot, result: Any) -> None:
        subscription.is_reading = False
        if subscription.mode is Mode.ENDED:
            self._close_snapshot(snapshot)
            return
        if not self._may_send():
            return
        if isinstance(result, Failure):
            self.log.failure("could not read the snapshot for a watch", failure=result)
            self._end(subscription, Unavailable("the snapshot could not be read; try again"), None)
            return
        items, is_last = result
        subscription.last_event_at = self.clock.seconds()
        self._call(subscription, "snapshot", snapshot.revision, items, is_last)
        if is_last and subscription.mode is Mode.SNAPSHOT:
            subscription.snapshot = None
            self._close_snapshot(snapshot)
            subscription.next = snapshot.revision + 1
            subscription.is_fresh = False
            subscription.mode = Mode.BEHIND
        self._enqueue(subscription)

    def _close_snapshot(self, snapshot: Snapshot) -> None:
        self._snapshots -= 1
        snapshot.view.close()
        for subscription in islice(self._snapshots_wanted, SNAPSHOTS_MAX - self._snapshots):
            self._enqueue(subscription)

    # -- ending subscriptions ----------------------------------------------------------------------

    def _end_if_late(self, subscription: Subscription, now: float) -> None:
        resume = self._resume_point(subscription, self.history.next)
        if timeout := expired_timeout(subscription, now, resume):
            self._end(subscription, *timeout)
        elif subscription.mode is Mode.BEHIND:
            self._enqueue(subscription)

    def _resume_point(self, subscription: Subscription, following: int) -> int | None:
        """Return the revision from which the client should resume, or None if it cannot resume."""
        if not subscription.watch.prefix:
            return None
        if subscription.mode is Mode.LIVE:
            return following
        if subscription.is_fresh and subscription.watch.begins_with_snapshot:
            return None  # The initial snapshot is incomplete, so the client must start over.
        return subscription.next

    def _end(self, subscription: Subscription, error: UringError, resume: int | None) -> None:
        self._drop(subscription)
        self._call(subscription, "ended", error, resume)

    def _drop(self, subscription: Subscription) -> None:
        if subscription.mode is Mode.LIVE and subscription.watch.prefix:
            self._live.remove(subscription)
        subscription.mode = Mode.ENDED
        subscription.backlog = None
        for group in (self._all, self._waiting, self._local, self._snapshots_wanted):
            group.pop(subscription, None)
        snapshot, subscription.snapshot = subscription.snapshot, None
        if snapshot is not None and not subscription.is_reading:
            self._close_snapshot(snapshot)
