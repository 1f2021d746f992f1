"""A dedicated WebSocket for raw commands and subscriptions, opened by ``connect_websocket()``."""

import itertools
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from attrs import define, field

from uring.client.errors import TlsFailed, Unreachable
from uring.client.results import Reply
from uring.client.transport.failover import Transport
from uring.client.transport.json_text import encode, json_or_text
from uring.client.transport.keepalive import QUIET_SECONDS, Liveness
from uring.client.transport.websocket_frames import NoWebSocket, WebSocket
from uring.client.watches.subscription import Subscription
from uring.errors import OutcomeUnknown, Unavailable, UringError
from uring.utils.runtime.base import Condition, Future, Runtime, resolve
from uring.utils.runtime.errors import none_reachable

BATCH_COMMANDS_MAX = 1024
"""The largest number of commands that a node accepts in one message."""

EventListener = Callable[[dict[str, Any]], None]


def _as_runtime(given: Any) -> Runtime:
    """Return ``given`` if it is a Runtime.  Otherwise, wrap it as a Twisted reactor."""
    if isinstance(given, Runtime):
        return given
    from uring.utils.runtime.twisted import TwistedRuntime

    return TwistedRuntime(given)


@define(eq=False, slots=False)
class WebSocketSession:
    """A WebSocket for raw commands, returned by :meth:`uring.client.Client.connect_websocket`.

    Unlike the client, a session never retries a command or switches to another node.  The futures
    that it returns are Deferreds under Twisted, and asyncio futures under asyncio.  See
    docs/reference/websocket.md for the commands.
    """

    _runtime: Runtime = field(converter=_as_runtime)
    _send_text: Callable[[bytes], None]
    _hang_up: Callable[[], None]
    _timeout: float
    _abort: Callable[[], None] | None = None
    _close_waiters: list[Future[None]] = field(factory=list, init=False)
    _rids: Iterator[int] = field(factory=lambda: itertools.count(1), init=False)
    _waiting: dict[int, Callable[[Reply | UringError], None]] = field(factory=dict, init=False)
    _listeners: dict[str, list[EventListener]] = field(factory=dict, init=False)
    _close_reason: str | None = field(default=None, init=False)
    _socket: object = field(default=None, init=False)

    @property
    def closed(self) -> Future[None]:
        """A new future, which fires when the connection is closed by either side."""
        waiter: Future[None] = self._runtime.future()
        if self._close_reason is None:
            self._close_waiters.append(waiter)
        else:
            waiter.set_result(None)
        return waiter

    def drop(self) -> None:
        """Close the connection immediately, without a closing handshake."""
        if self._close_reason is None:
            (self._abort or self._hang_up)()

    def _drop_when_dead(self) -> None:
        """Ping the node whenever the connection is idle, and disconnect if it does not respond."""

        def changed() -> None:
            if liveness.is_dead:
                self.drop()

        if isinstance(self._socket, WebSocket):
            liveness = Liveness(self._runtime, self._socket.ping, lambda: QUIET_SECONDS, changed)
            self._socket.on_data = liveness.heard
            liveness.asked()
            self.closed.add_done_callback(lambda _: liveness.stop())

    def send(self, message: dict[str, Any] | list[dict[str, Any]]) -> None:
        """Send a raw message without waiting for a reply.

        Raises Unavailable if the connection is closed.
        """
        if self._close_reason is not None:
            raise Unavailable(f"the connection is closed ({self._close_reason})")
        self._send_text(encode(message))

    async def close(self) -> None:
        """Close the connection gracefully, and wait until it is closed."""
        if self._close_reason is None:
            self._hang_up()
            await self.closed

    async def select(self, protocol: str) -> None:
        """Select the protocol, such as "KV" or "MRing", for subsequent commands."""
        (await self.request("Select", protocol=protocol)).expect(200)

    def request(self, command: str, **fields: Any) -> Future[Reply]:
        """Send a command in the selected protocol, and return a future for its :class:`Reply`.

        The future fails with OutcomeUnknown if the connection is lost or the reply times out.
        """
        rid = next(self._rids)
        return self._ask({command: {"rid": rid, **fields}}, [rid])

    def request_as(self, protocol: str, command: str, **fields: Any) -> Future[Reply]:
        """Like :meth:`request`, but use ``protocol`` instead of the selected protocol."""
        rid = next(self._rids)
        message = {command: {"rid": rid, **fields}}
        return self._ask({"As": {"protocol": protocol, "cmd": message}}, [rid])

    async def execute_as(self, protocol: str, command: str, **fields: Any) -> Any:
        """Send a command in ``protocol``, and return the reply's data or raise its error."""
        return (await self.request_as(protocol, command, **fields)).expect(200, 201).data

    async def get(self, key: str) -> str | None:
        """Return the value of ``key``, or None if it is missing."""
        return (await self.request_as("KV", "Get", key=key)).expect(200, 404).data

    async def put(self, key: str, value: str) -> str | None:
        """Store ``value`` under ``key``, and return the previous value or None."""
        return await self.execute_as("KV", "Put", key=key, store=value)

    async def delete(self, key: str) -> str | None:
        """Delete ``key``, and return its previous value, or None if it did not exist."""
        return (await self.request_as("KV", "Delete", key=key)).expect(200, 404).data

    def batch(self, commands: Sequence[tuple[str, Mapping[str, Any]]]) -> Future[list[Reply]]:
        """Send up to 1024 commands in one message, using the selected protocol.

        ``commands`` is a list of (name, fields) pairs, such as
        ``("Put", {"key": "k", "store": "v"})``.  Returns a future for the list of replies, in the
        same order.  A batch is not a transaction: each command succeeds or fails on its own, so
        check every reply.
        """
        if not 0 < len(commands) <= BATCH_COMMANDS_MAX:
            raise ValueError(f"a batch must have 1 to {BATCH_COMMANDS_MAX} commands")
        numbered = [(next(self._rids), name, fields) for name, fields in commands]
        message = [{name: {"rid": rid, **fields}} for rid, name, fields in numbered]
        return self._ask(message, [rid for rid, _, _ in numbered])

    def _ask(self, message: Any, rids: list[int]) -> Future[Any]:
        """Send a command or a list of commands, and return a future for the reply or replies."""
        self.send(message)
        future = self._runtime.future()
        replies: dict[int, Reply] = {}

        def answer(rid: int, reply: Reply | UringError) -> None:
            if future.done():
                return
            if isinstance(reply, UringError):
                future.set_exception(reply)
                return
            replies[rid] = reply
            if len(replies) == len(rids):
                future.set_result([*map(replies.get, rids)] if isinstance(message, list) else reply)

        def expire() -> None:
            text = f"no reply in {self._timeout:g} s; the command may still take effect"
            answer(0, OutcomeUnknown(text))

        def forget(future: object) -> None:
            timer.cancel()
            for rid in rids:
                self._waiting.pop(rid, None)

        self._waiting.update({rid: partial(answer, rid) for rid in rids})
        timer = self._runtime.call_later(self._timeout, expire)
        future.add_done_callback(forget)
        return future

    def listen(self, channel: str, listener: EventListener) -> None:
        """Call ``listener`` with each event on ``channel``, which is "kv", "mring" or "uring"."""
        if channel not in self._listeners:
            self.send({"Subscribe": {"channel": channel}})
        self._listeners.setdefault(channel, []).append(listener)

    def subscribe(self, channel: str) -> Subscription[dict[str, Any]]:
        """Subscribe to ``channel``, and return a :class:`Subscription` that yields its events."""
        subscription = Subscription[dict[str, Any]](Condition(self._runtime), channel)
        self.listen(channel, subscription._add)
        self.closed.add_done_callback(lambda _: subscription._finish())
        return subscription

    def text_received(self, payload: bytes) -> None:
        """Handle a message from the node.  Called by the transport, not by applications."""
        found = json_or_text(payload)
        for message in found if isinstance(found, list) else [found]:
            match message:
                case {"Msg": {"channel": str(channel), "msg": dict(event)}}:
                    self._publish(channel, event)
                case {"Selected": {"rid": int(rid)}} if rid in self._waiting:
                    self._waiting.pop(rid)(Reply(rid, 200, None))
                case {"rid": int(rid), "code": int(code)} if rid in self._waiting:
                    reply = Reply(rid, code, message.get("data"), message.get("error"))
                    self._waiting.pop(rid)(reply)

    def _publish(self, channel: str, event: dict[str, Any]) -> None:
        for listener in self._listeners.get(channel, ()):
            try:
                listener(event)
            except Exception:
                self._runtime.log.failure("a listener of {channel} failed", channel=channel)

    def connection_lost(self, reason: str) -> None:
        """Fail all pending requests, and end the subscriptions.  Called by the transport."""
        if self._close_reason is None:
            self._close_reason = reason
            waiting, self._waiting = self._waiting, {}
            text = f"the connection was lost ({reason}); the command may still take effect"
            for answer in waiting.values():
                answer(OutcomeUnknown(text))
            for waiter in self._close_waiters:
                resolve(waiter, None)


async def connect(runtime: Runtime, transport: Transport, timeout: float) -> WebSocketSession:
    """Open a WebSocket to the current node, and return its session.

    Raises Unavailable if connecting fails or takes longer than ``timeout`` seconds.  Raises
    Unauthorized if the node rejects the access token.
    """

    def send_text(text: bytes) -> None:
        if not socket.is_open:
            raise Unavailable("the connection is closing; nothing was sent")
        socket.send(text)

    session = WebSocketSession(
        runtime, send_text, lambda: socket.close(), timeout, lambda: socket.abort("it was dropped")
    )
    try:
        socket = await transport.open_websocket(
            session.text_received, session.connection_lost, timeout
        )
    except TlsFailed:
        raise
    except Unreachable as error:
        raise none_reachable([error]) from error
    except NoWebSocket as error:
        raise error.refusal() from None
    session._socket = socket
    return session
