"""Watches: each one is a stream of etcd, which continues at another endpoint if it breaks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

import msgspec
from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.protocols.basic import LineOnlyReceiver

from uring.engine.interface import Position
from uring.errors import InternalError, Overloaded, Unavailable, UringError
from uring.etcd_engine import paging
from uring.etcd_engine.state import State
from uring.etcd_engine.translation import Translation
from uring.etcd_engine.transport import EtcdTransport, Refusal
from uring.etcd_protocol import messages as m
from uring.etcd_protocol.encoding import Message, to_json
from uring.keyspace.changes import Change
from uring.keyspace.commands import Range, RangeResult
from uring.keyspace.keys import after
from uring.watch import Sink, Subscription, Watch
from uring.watch.history import notifications
from uring.watch.subscription import Mode

PAUSE_SECONDS, PAUSE_SECONDS_MAX = 0.05, 1.0
LINE_BYTES_MAX = 1 << 30
"""A message of etcd contains all changes of a revision."""
_log = Logger(namespace="uring.etcd")


class WatchEngine(Protocol):
    """What a watch needs of the engine."""

    clock: Any
    seconds: Callable[[], float]
    transport: EtcdTransport
    names: Translation
    watches: dict[EtcdWatch, None]

    def is_current(self) -> bool: ...
    def position(self) -> Position: ...
    async def read_range(self, query: Range) -> RangeResult: ...


class _Compacted(Exception):
    """The next changes are not kept any more; the argument is the first revision that is."""


class _Line(Message, frozen=True):
    """One message of a stream.  Without ``result``, it is an error."""

    result: m.WatchResponse | None = None


class _Lines(LineOnlyReceiver):
    """Passes the messages of a stream to ``received``, and fires ``ended`` at its end."""

    transport: Any
    delimiter = b"\n"
    MAX_LENGTH = LINE_BYTES_MAX

    def __init__(self, received: Callable[[bytes], None]) -> None:
        self.lineReceived = received  # type: ignore[method-assign]
        self.ended: Deferred[None] = Deferred(lambda it: self.transport.stopProducing())

    def connectionLost(self, reason: Any = None) -> None:
        if not self.ended.called:
            self.ended.callback(None)


@define(eq=False)
class EtcdWatch:
    engine: WatchEngine
    watch: Watch
    sink: Sink
    subscription: Subscription = field(init=False)
    _endpoint: str | None = field(default=None, init=False)
    """Where the stream comes from; None while there is none."""
    _lines: _Lines | None = field(default=None, init=False)
    _running: Deferred[None] | None = field(default=None, init=False)
    _readable: Deferred[None] | None = field(default=None, init=False)
    """Fires when the client reads again."""
    _is_subscribed: bool = field(default=False, init=False)
    _compacted: int = field(default=0, init=False)
    """The first revision that etcd has kept, if the client has missed changes."""

    def __attrs_post_init__(self) -> None:
        self.subscription = Subscription(
            self.watch,
            self.sink,
            next=self.watch.start or 0,
            last_event_at=self.engine.seconds(),
            on_resume=lambda subscription: self._resume(),
            on_close=lambda subscription: self.close(),
        )

    def start(self) -> None:
        self.engine.watches[self] = None
        self._running = Deferred.fromCoroutine(self._run())
        self._running.addErrback(self._failed)

    def close(self) -> None:
        self.subscription.mode = Mode.ENDED
        self.engine.watches.pop(self, None)
        running, self._running = self._running, None
        if running is not None:
            running.cancel()

    def end(self, error: UringError) -> None:
        """End the watch; the client can continue elsewhere from the next revision."""
        if self.subscription.mode is not Mode.ENDED:
            self.close()
            self.sink.ended(error, self.subscription.next or None)

    def tick(self) -> None:
        """Leave an endpoint that cannot serve, and show the client that the watch works."""
        engine, subscription = self.engine, self.subscription
        if self._lines is not None and self._endpoint != engine.transport.endpoint:
            self._lines.transport.stopProducing()
        now, every = engine.seconds(), self.watch.progress
        is_idle = bool(every) and now - subscription.last_event_at >= every
        if is_idle and subscription.next and engine.is_current() and not self.sink.full:
            subscription.last_event_at = now
            self.sink.progress(subscription.next - 1)

    def _failed(self, failure: Any) -> None:
        if not failure.check(CancelledError):
            _log.failure("a watch has failed", failure=failure)
            self.end(InternalError("the watch failed unexpectedly, and the reason was logged"))

    def _resume(self) -> None:
        if self._lines is not None:
            self._lines.transport.resumeProducing()
        readable, self._readable = self._readable, None
        if readable is not None:
            readable.callback(None)

    # -- the stream ------------------------------------------------------------------------------

    async def _run(self) -> None:
        needs_snapshot, pause = self.watch.begins_with_snapshot, 0.0
        while True:
            await deferLater(self.engine.clock, pause)
            try:
                if needs_snapshot:
                    await self._send_snapshot()
                    needs_snapshot = False
                await self._receive()
                pause = PAUSE_SECONDS
            except _Compacted as problem:
                needs_snapshot, (self._compacted,) = True, problem.args
                if self.watch.read_snapshot is None:
                    self.end(Overloaded("the next changes are no longer kept"))
                    return
            except (Refusal, UringError) as error:
                _log.debug("a watch begins again: {error}", error=error)
                pause = min(2 * pause + PAUSE_SECONDS, PAUSE_SECONDS_MAX)

    async def _receive(self) -> None:
        """Receive changes until the stream ends.  Raises UringError and _Compacted."""
        if not self.watch.prefix:  # events of our own nodes
            revision = self.engine.position().revision
            self.subscription.next = revision + 1
            self._subscribed(revision)
            await Deferred()
        names, prefix = self.engine.names, self.watch.prefix
        create = m.WatchCreateRequest(
            names.key(prefix),
            names.key(after(prefix)),
            self.subscription.next,
            progress_notify=True,
            prev_kv=True,
        )
        body, transport = to_json(m.WatchRequest(create_request=create)), self.engine.transport
        problem: Exception | None = None

        def received(line: bytes) -> None:
            nonlocal problem
            try:
                self._take(msgspec.json.decode(line, type=_Line, strict=False).result)
            except Exception as error:
                problem = problem or error
                lines.transport.stopProducing()

        lines = _Lines(received)
        self._endpoint = transport.endpoint
        await transport.open_stream("/v3/watch", body, lines)
        self._lines = lines
        try:
            await lines.ended
        finally:
            self._lines = None
        if problem is not None:
            raise problem

    def _take(self, response: m.WatchResponse | None) -> None:
        """Handle a message of the stream.  Raises Unavailable and _Compacted."""
        if response is None or response.header is None:
            raise Unavailable("etcd has ended the watch")
        if response.canceled:
            raise (
                _Compacted(response.compact_revision)
                if response.compact_revision
                else (Unavailable(f"etcd has ended the watch: {response.cancel_reason}"))
            )
        subscription, revision = self.subscription, response.header.revision
        if response.created:
            subscription.next = subscription.next or revision + 1
            self._subscribed(revision)
        elif not response.events:
            subscription.next = max(subscription.next, revision + 1)
        else:
            changes = [self._change(event) for event in response.events]
            subscription.next = changes[-1].revision + 1
            if self.sink.on_events(list(notifications(changes))) is not False:
                subscription.last_event_at = self.engine.seconds()
            if self.sink.full and self._lines is not None:
                self._lines.transport.pauseProducing()

    def _change(self, event: m.Event) -> Change:
        item, names = event.kv or m.KeyValue(), self.engine.names
        old = b"" if event.prev_kv is None else names.item(event.prev_kv).record
        new = b"" if event.type == "DELETE" else names.item(item).record
        return Change(item.mod_revision, names.name(item.key), new, old)

    def _subscribed(self, revision: int) -> None:
        if not self._is_subscribed:
            self._is_subscribed = True
            self.sink.subscribed(revision)

    async def _send_snapshot(self) -> None:
        prefix = self.watch.prefix
        revision, items = await paging.read_all(
            Range(prefix, after(prefix)), self.engine.read_range
        )
        self._subscribed(revision)
        if self._compacted:
            self.sink.compacted(revision, self._compacted)
        assert self.watch.read_snapshot is not None
        for piece, is_last in self.watch.read_snapshot(State.of(items)):
            if self.sink.full:
                self._readable = Deferred()
                await self._readable
            self.sink.snapshot(revision, piece, is_last)
        self.subscription.next = revision + 1
