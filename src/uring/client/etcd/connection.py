"""Passes commands to the in-process engine, using the same session class as a node does."""

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

import uring
from uring.client.etcd.engine import EngineHost
from uring.client.transport.json_text import encode
from uring.client.transport.multiplexer import Multiplexer
from uring.etcd_engine.reactor_adapter import await_in
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.websocket import messages as websocket_messages
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.session import Session
from uring.utils.runtime.base import Cancellable, Condition

UNGATHERED_MAX = 2
"""Once this many commands are in flight, further commands are batched."""
GATHER_SECONDS = 0.005
"""The maximum time that a batch of commands waits for earlier commands to complete."""


class _DirectSession(Session):
    """A server session that skips JSON: commands are (name, fields) pairs, and replies
    are dicts.
    """

    def received(self, *commands: Any) -> None:
        for name, fields in commands:
            try:
                self._carry_out(_arguments(name, fields))
            except Exception as problem:
                self._refuse(fields["rid"], problem)
        self._submit()


def _arguments(name: str, fields: dict[str, Any]) -> Any:
    shapes = websocket_messages.PROTOCOLS["KV"]
    try:
        return msgspec.convert(fields, shapes[name])
    except msgspec.ValidationError:
        # Fall back to the node's JSON decoder, which accepts 5.0 as an integer and produces the
        # usual error messages.
        return websocket_messages.decode_message(encode({name: fields}), shapes)


class DirectConnection(Multiplexer):
    """The connection to the in-process engine that all calls, watches and locks share."""

    socket: Conversation

    def __init__(self, engines: EngineHost, endpoint: str, on_close: Callable[[Any], None]) -> None:
        super().__init__(engines.host, endpoint, on_close)
        self.socket = Conversation(engines, self.received, self.lost)

    def _message(self, name: str, rid: int, fields: dict[str, Any]) -> tuple[str, dict[str, Any]]:
        return name, {"rid": rid, **fields}


class Conversation:
    """An in-process :class:`~uring.client.transport.multiplexer.Channel` to an engine session."""

    _session: Session
    _timer: Cancellable

    def __init__(
        self,
        engines: EngineHost,
        on_message: Callable[[Any], None],
        on_close: Callable[[str], None],
    ) -> None:
        self._engines = engines
        self._on_message = on_message
        self._on_close = on_close
        self.is_open = False
        self.is_connected = False
        self._gathered: list[Any] = []
        self._replies: list[Any] = []
        self._changed = Condition(engines.host)

    async def open(self, is_shared: bool) -> None:
        """Open a session with the engine.  Raises UringError if etcd cannot be used.

        If ``is_shared`` is True, messages are Python objects.  Otherwise, they are JSON, as on a
        WebSocket.
        """
        running = self._engines.enter(self)
        try:
            guard = await await_in(self._engines.host, running.guard())
        except BaseException:
            self._engines.leave(self)
            raise
        self._session = (_DirectSession if is_shared else Session)(
            guard,
            Limits(),
            uring.__version__,
            self._reply,
            lambda is_busy: None,
            hang_up=self.abort,
            authenticate=running.authenticate,
            is_multiplexed=is_shared,
            # Commands on the shared connection come from independent tasks and threads, so they do
            # not need strict ordering.
            order=CommandOrder(is_strict=not is_shared, orders_reads=not is_shared),
            encode=msgspec.to_builtins if is_shared else dumps,
        )
        self.is_open = True
        self.is_connected = True

    def send(self, *messages: Any) -> None:
        """Execute commands.  If others are in flight, wait briefly to batch them into one request.

        This mainly helps threads, because tasks in one event loop already send their commands
        together.
        """
        if not self.is_open:
            return
        if not self._gathered and self._session.in_flight < UNGATHERED_MAX:
            self._session.received(*messages)
            return
        if not self._gathered:
            self._timer = self._engines.host.call_later(GATHER_SECONDS, self._pass_on)
        self._gathered += messages

    def _pass_on(self) -> None:
        messages, self._gathered = self._gathered, []
        if messages:
            self._timer.cancel()
            self._session.received(*messages)

    def discard(self, reason: str) -> None:
        """Like :meth:`abort`, but do not execute the commands that wait for their batch."""
        if self._gathered:
            self._gathered = []
            self._timer.cancel()
        self.abort(reason)

    def close(self) -> None:
        self.abort("it was closed")

    def abort(self, reason: str = "it was dropped") -> None:
        if self.is_open:
            self._pass_on()
            self.is_open = False
            self._session.close()
            self._engines.host.call_soon(partial(self._closed, reason))

    async def until_closed(self) -> None:
        await self._changed.until(lambda: not self.is_connected)

    def _closed(self, reason: str) -> None:
        self.is_connected = False
        self._engines.leave(self)
        self._on_close(reason)
        self._changed.notify()

    def _reply(self, message: Any) -> None:
        """Queue a message for delivery in the next event loop iteration.

        Delivering it immediately could reenter the session, because the client may react by sending
        another command.
        """
        if self.is_open:
            self._replies.append(message)
            if len(self._replies) == 1:
                self._engines.host.call_soon(self._deliver)

    def _deliver(self) -> None:
        replies, self._replies = self._replies, []
        for message in replies:
            self._on_message(message)
        if self._session.in_flight < UNGATHERED_MAX:
            self._pass_on()
