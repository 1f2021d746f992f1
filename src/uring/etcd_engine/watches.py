"""Watches on etcd.  Each watch has its own gRPC stream, and reconnects if the stream breaks."""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.python.failure import Failure

from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.recipes.locks import resembles_lock_key
from uring.core.watch import Sink, Subscription, Watch
from uring.core.watch.recent_changes import notifications
from uring.core.watch.subscription import FAILED, Mode
from uring.core.watch.timeouts import WAIT_SECONDS
from uring.errors import InternalError, Overloaded, Unavailable, UringError
from uring.etcd_engine.cluster import Cluster, State
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.connection import ClientCall, GrpcConnection
from uring.etcd_engine.grpc.errors import CallFailed, Kind, Refusal
from uring.etcd_engine.reads import Reads
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Cancellable, Condition, Runtime, resolve

PAUSE_SECONDS = 0.05
PAUSE_SECONDS_MAX = 1.0
PROGRESS_REPORTS = 3
"""How many progress notifications must arrive in a row before the first of them is trusted.

Before 3.4.25 and 3.5.8, etcd can report progress up to a revision whose events it has not sent yet.
Those events follow within a tenth of a second.  Progress is requested only once per tick, so they
would arrive before the last notification in the row.
"""
HOLDER_DELAY_SECONDS = 0.02
"""How long to delay a lock holder's watch on its own key before sending it to etcd, in seconds.

Many locks are released within this time, and their watches are then never sent.  The delay loses no
events, because the watch has a start revision.
"""
_PROGRESS_REQUEST = m.WatchRequest(progress_request=m.Empty()).SerializeToString()


class _Compacted(Exception):
    """etcd has compacted changes that the watch needs.

    The argument is the first revision whose changes are complete.
    """


class _Behind(Exception):
    """The watch's start revision turned out to be in the past.

    The stream must be reopened one revision earlier, to work around an etcd bug (see ``_receive``).
    """


@define(eq=False)
class EtcdWatch:
    _cluster: Cluster
    _reads: Reads
    _runtime: Runtime
    watch: Watch
    sink: Sink
    _on_close: Callable[[EtcdWatch], object]
    subscription: Subscription = field(init=False)
    _stream: tuple[GrpcConnection, ClientCall] | None = field(default=None, init=False)
    _running: Deferred[None] | None = field(default=None, init=False)
    _delay: Cancellable | None = field(default=None, init=False)
    _readable: Condition = field(init=False)
    """Notified when a client that was not keeping up resumes reading."""
    _is_subscribed: bool = field(default=False, init=False)
    _compacted: int = field(default=0, init=False)
    """If the client has missed changes, the first revision that etcd still has.  Otherwise 0."""
    _start: int = field(default=0, init=False)
    """The start revision that was sent to etcd for the current stream."""
    _first: int = field(default=0, init=False)
    """The first revision to deliver.  The stream may start earlier (see ``_receive``)."""
    _reports: deque[int] = field(factory=lambda: deque(maxlen=PROGRESS_REPORTS), init=False)
    _may_ask: bool = field(default=False, init=False)
    """Whether etcd has confirmed the watch, so that progress can be requested."""
    _reached_at: float = field(init=False)
    """If etcd has not reached the watch's start revision yet, when the wait for it began."""

    def __attrs_post_init__(self) -> None:
        self._readable = Condition(self._runtime)
        self._reached_at = self._runtime.seconds()
        self.subscription = Subscription(
            self.watch,
            self.sink,
            next=self.watch.start or 0,
            last_event_at=self._runtime.seconds(),
            on_resume=lambda subscription: self._resume(),
            on_close=lambda subscription: self.close(),
        )

    def start(self) -> None:
        if self.watch.start and resembles_lock_key(self.watch.prefix, has_value=True):
            self._delay = self._runtime.call_later(HOLDER_DELAY_SECONDS, self._begin)
        else:
            self._begin()

    def _begin(self) -> None:
        self._running = Deferred.fromCoroutine(self._run())
        self._running.addErrback(self._failed)

    def close(self) -> None:
        self.subscription.mode = Mode.ENDED
        self._on_close(self)
        if self._delay is not None:
            self._delay.cancel()
        self._end_stream()
        running, self._running = self._running, None
        if running is not None:
            running.cancel()

    def end(self, error: UringError) -> None:
        """End the watch with ``error``.  The client can resume elsewhere from the next revision."""
        if self._is_open:
            self.close()
            self._call(self.sink.ended, error, self.subscription.next or None)

    @property
    def _is_open(self) -> bool:
        return self.subscription.mode is not Mode.ENDED

    def tick(self) -> None:
        """Advance an idle watch to etcd's current revision, and send progress to the client.

        Otherwise the watch would stay at its last event's revision, and could not resume once etcd
        has compacted that revision.
        """
        subscription = self.subscription
        revision = self._cluster.header.revision
        now = self._runtime.seconds()
        every = self.watch.progress
        # If the watch starts at a future revision, wait only for a limited time.  etcd itself would
        # wait forever.
        if subscription.next > revision + 1:
            if now - self._reached_at > WAIT_SECONDS:
                self.end(Unavailable(f"etcd has not reached revision {subscription.next} yet"))
            return
        self._reached_at = now
        if self.sink.full or not self._is_open:
            return
        if not self.watch.prefix and self._is_subscribed:
            subscription.next = revision + 1
        elif self._stream is not None and self._may_ask and subscription.next <= revision:
            self._stream[0].send(self._stream[1], _PROGRESS_REQUEST)
        is_idle = bool(every) and now - subscription.last_event_at >= every
        if is_idle and self._is_subscribed and subscription.next and self._cluster.is_current():
            subscription.last_event_at = now
            self._call(self.sink.progress, min(subscription.next - 1, revision))

    def _call(self, method: Callable[..., None], *arguments: Any) -> None:
        """Call a method of the sink.  If the method raises an exception, end only this watch."""
        try:
            method(*arguments)
        except Exception:
            self._failed(Failure())

    def _failed(self, failure: Any) -> None:
        if not failure.check(CancelledError):
            self._runtime.log_error("a watch failed with an unexpected error", failure.value)
            self.end(InternalError(FAILED))

    def _resume(self) -> None:
        if self._stream is not None:
            self._stream[0].resume(self._stream[1])
        self._readable.notify()

    # -- the stream ------------------------------------------------------------------------------

    async def _run(self) -> None:
        needs_snapshot = self.watch.begins_with_snapshot
        retries = 0
        while self._is_open:
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX + PAUSE_SECONDS)
            await self._runtime.sleep(pause - PAUSE_SECONDS)  # the first attempt does not wait
            retries += 1
            try:
                if needs_snapshot:
                    await self._send_snapshot()
                    needs_snapshot = False
                if self._is_open:
                    await self._receive()
            except _Behind:
                retries = 0
            except _Compacted as problem:
                needs_snapshot = True
                retries = 0
                (self._compacted,) = problem.args
                if self.watch.read_snapshot is None:
                    self.end(Overloaded("the next changes are no longer kept"))
            except (CallFailed, Refusal, UringError) as error:
                self._runtime.log.debug("restarting a watch: {error}", error=error)
                retries = 1 if self._may_ask else retries
                if isinstance(error, Refusal) and error.says(errors.PERMISSION_DENIED):
                    self.end(error.to_error())
            self._may_ask = False

    async def _receive(self) -> None:
        """Deliver changes to the client until the stream ends, then raise the reason."""
        cluster = self._cluster
        prefix = self.watch.prefix
        # A watch without a prefix asks only for the cluster events of uring's own Raft nodes.  With
        # etcd there are no such events, so confirm the watch and then wait forever.
        if not prefix:
            self.subscription.next = cluster.header.revision + 1
            self._subscribed(cluster.header.revision)
            await Deferred()
        # Work around a bug in etcd before 3.4.36 and 3.5.18: a watch that starts exactly at the
        # compacted revision silently misses deletions.  Start one revision earlier, so that etcd
        # reports the compaction in that case.
        self._first = self._start = self.subscription.next
        if 1 < self._first <= cluster.header.revision:
            self._start -= 1
        known = cluster.header.revision
        ended = self._runtime.future()
        self._reports.clear()

        def received(data: bytes) -> None:
            try:
                self._take(m.WatchResponse.FromString(data), known)
            except Exception as error:
                self._end_stream()
                resolve(ended, error)

        key, end = cluster.names.key(prefix), cluster.names.key(after(prefix))
        create = {"key": key, "range_end": end, "start_revision": self._start, "prev_kv": True}
        request = m.WatchRequest(create_request=create)
        call = ClientCall(received, lambda failure: resolve(ended, failure))
        connection, forget_token = await cluster.channel.open_stream(methods.WATCH, request, call)
        self._stream = connection, call
        try:
            problem = await ended or Unavailable("etcd has ended the watch")
        finally:
            self._end_stream()
        is_denied = errors.PERMISSION_DENIED in str(problem)
        if is_denied or (isinstance(problem, CallFailed) and problem.kind is Kind.NEEDS_LOGIN):
            forget_token()
        if is_denied:
            # Older etcd releases also report "permission denied" for a watch whose auth token has
            # expired.  Try a read to tell the two cases apart: the read raises Refusal only if the
            # user really lacks the permission.
            await self._reads.range(Range(prefix, after(prefix), 1, keys_only=True))
        raise problem

    def _end_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream[0].cancel(stream[1])

    def _take(self, response: m.WatchResponse, known: int) -> None:
        """Handle one watch response.

        ``known`` is the newest revision that this process had seen when the stream started.
        """
        if response.compact_revision:
            raise _Compacted(response.compact_revision)
        if response.canceled:
            raise CallFailed.of_status(0, f"etcd has ended the watch: {response.cancel_reason}")
        subscription = self.subscription
        revision = self._cluster.note(response)
        if response.created:
            if 1 < self._first == self._start <= revision:
                raise _Behind
            # The member that confirmed the watch may be lagging, so never use a revision below one
            # that this process has already seen.
            revision = max(revision, known)
            self._first = subscription.next = self._first or revision + 1
            self._may_ask = True
            self._subscribed(revision)
        elif response.events:
            self._reports.clear()
            self._send_events(response.events)
        else:
            self._reports.append(revision)
            if len(self._reports) == PROGRESS_REPORTS:
                subscription.next = max(subscription.next, self._reports[0] + 1)

    def _send_events(self, events: Sequence[m.Event]) -> None:
        subscription = self.subscription
        changes = [
            self._change(it)
            for it in events
            if it.HasField("kv") and it.kv.mod_revision >= self._first
        ]
        if not changes:
            return
        # etcd reported progress past these events before it sent them, so the watch has already
        # moved on.  Tell the client that it has missed changes, as after a compaction.
        if changes[0].revision < subscription.next:
            raise _Compacted(subscription.next)
        if self.sink.on_events(list(notifications(changes))) is not False:
            subscription.last_event_at = self._runtime.seconds()
        # Advance only after delivery, so that no change is skipped if the sink raises an exception.
        subscription.next = changes[-1].revision + 1
        if self.sink.full and self._stream is not None:
            self._stream[1].is_paused = True

    def _change(self, event: m.Event) -> Change:
        item = event.kv
        names = self._cluster.names
        is_put = m.EventType(event.type) is m.EventType.PUT
        has_previous = event.HasField("prev_kv")
        is_creation = is_put and item.create_revision == item.mod_revision
        # etcd includes the previous value in every update and deletion, unless that value has just
        # been compacted.
        if not (has_previous or is_creation):
            raise _Compacted(item.mod_revision + 1)
        old = names.item(event.prev_kv).record if has_previous else b""
        new = names.item(item).record if is_put else b""
        return Change(item.mod_revision, names.name(item.key), new, old)

    def _subscribed(self, revision: int) -> None:
        if not self._is_subscribed:
            self._is_subscribed = True
            self.sink.subscribed(revision)

    async def _send_snapshot(self) -> None:
        prefix = self.watch.prefix
        found = await self._reads.range(Range(prefix, after(prefix), size=1 << 62))
        self._subscribed(found.revision)
        if self._compacted:
            self.sink.compacted(found.revision, self._compacted)
        assert self.watch.read_snapshot is not None
        for piece, is_last in self.watch.read_snapshot(State.of(found.items)):
            await self._readable.until(lambda: not self.sink.full)
            if self._is_open:
                self.sink.snapshot(found.revision, piece, is_last)
        self.subscription.next = found.revision + 1
