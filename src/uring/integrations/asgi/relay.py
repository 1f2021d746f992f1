"""The entry's end of a forwarded request."""

import asyncio
from enum import Enum, auto
from typing import Any, cast

from uring.client.routers import links
from uring.client.routers.pools import Pool
from uring.client.routers.refusal import UNREACHABLE, Refusal
from uring.integrations.asgi.bodies import in_pieces, may_have_body
from uring.integrations.asgi.exchange import SERVICE_RESTART, Exchange, disconnect_message
from uring.integrations.asgi.interface import Message, Receive, Scope, Send
from uring.integrations.asgi.servers import Uvicorn
from uring.utils.inputs.escaping import one_line
from uring.utils.runtime.standard_log import StandardLog

MESSAGE_TOO_BIG = 1009
GONE_SECONDS = 1.0
"""How long the owner has to read a closed socket's last messages, once it has written to it."""
_FIELDS = tuple(name for name in links.ForwardedScope.__annotations__ if name != "extensions")
_EXTENSIONS = (
    "http.response.early_hint",
    "http.response.trailers",
    "tls",
    "websocket.http.response",
)
"""The extensions that work across processes.  Others name files or descriptors."""
_log = StandardLog()


class OwnerFailed(RuntimeError):
    """The application has raised an exception in the key's owner, whose log has the traceback."""


def forwarded_scope(scope: Scope) -> links.ForwardedScope:
    fields = {name: scope[name] for name in _FIELDS if name in scope}
    if (extensions := scope.get("extensions")) is not None:
        fields["extensions"] = {it: extensions[it] for it in _EXTENSIONS if it in extensions}
    return cast(links.ForwardedScope, fields)


class State(Enum):
    OPEN = auto()
    UPLOADING = auto()
    """Part of the request's body has yet to be passed on."""
    ABANDONED = auto()
    """The client has gone, and the owner has yet to learn of it."""
    RELEASED = auto()
    """The connection is back in its pool, and may carry another client's request."""


class Relay(Exchange):
    """Reads from the client only once the application does, so a refused request stays whole."""

    def __init__(
        self, scope: Scope, receive: Receive, send: Send, pool: Pool, link: links.Link
    ) -> None:
        super().__init__(scope, receive, send)
        self._pool = pool
        self._link = link
        self._state = State.OPEN
        self._pump: asyncio.Task[None] | None = None
        self._closing: asyncio.TimerHandle | None = None
        self._wanted = 0
        """How many messages the application has asked for before its socket was accepted."""

    def interrupt(self) -> None:
        super().interrupt()
        if self._state is not State.RELEASED:
            self._link.wake()

    async def run(self, request: links.Request, uvicorn: Uvicorn | None) -> Refusal | None:
        """Forward the request, and return the owner's refusal if it has not executed it."""
        link = self._link
        try:
            link.send(request)
            while not self.is_cut and self._state is not State.RELEASED:
                frame = link.take()
                if type(frame) is links.Event:
                    await self._deliver(frame.message)
                elif frame is None:
                    if link.is_closed:
                        break
                    await link.changed()
                elif type(frame) is links.Wanted:
                    self._wanted += 1
                    self._start_pump()
                else:
                    return self._conclude(frame)
            has_client = self._state is not State.ABANDONED
        finally:
            self._release(is_reusable=False)
        if has_client:
            await self.break_off(uvicorn)
        return None

    def _conclude(self, frame: links.Frame) -> Refusal | None:
        if type(frame) is links.Ended:
            self._release(is_reusable=True)
            if frame.error is not None:
                error = one_line(frame.error)  # it can contain the key
                raise OwnerFailed(f"the application has failed in the key's owner: {error}")
            return None
        self._release(is_reusable=type(frame) is Refusal)
        return frame if type(frame) is Refusal else UNREACHABLE

    def _release(self, is_reusable: bool) -> None:
        if self._state is State.RELEASED:
            return
        # The rest of a body or a socket's messages could reach the next client's request.
        is_quiet = self._state is State.OPEN and (self._pump is None or self._is_http)
        self._state = State.RELEASED
        if self._closing is not None:
            self._closing.cancel()
        if self._pump is not None:
            self._pump.cancel()
            # A reference cycle through the cancelled task would keep granian from closing a socket.
            self._pump = None
        if self.is_cut and self.is_open_socket:
            self._link.send(links.Event(dict(disconnect_message(self.scope, SERVICE_RESTART))))
        self._pool.put_back(self._link, is_reusable and is_quiet)

    @property
    def _is_http(self) -> bool:
        return bool(self.scope["type"] == "http")

    # -- to the client -----------------------------------------------------------------------------

    async def _deliver(self, message: dict[str, Any]) -> None:
        if self._state is State.ABANDONED:
            self._abandon()
            return
        self.progress.note(message)
        is_last = self.progress.is_last(message)
        if is_last and self._is_http:
            self._release(is_reusable=True)
        elif message.get("more_body"):
            self._start_pump()  # the owner's Wanted could be stuck behind a stalled response
        if "headers" in message:
            message["headers"] = list(map(tuple, message["headers"]))
        try:
            await self._respond(message)
        except Exception as error:
            # For a closed socket, servers raise all sorts of exceptions.
            if not (isinstance(error, OSError) or self.is_open_socket):
                raise
            _log.debug("a forwarded message cannot be sent: {error!r}", error=error)
            self._abandon()
        self.progress.is_complete |= is_last and not self.is_cut
        if message["type"] == "websocket.accept":
            self._start_pump()

    def _abandon(self) -> None:
        """Close the connection, which makes the application's next message fail.

        A socket's disconnect cannot do that, because it may be stuck behind unread messages.
        """
        if self._state is State.RELEASED:
            return
        self._state = State.ABANDONED
        if not self.is_open_socket:
            self._link.close()
            self._link.discard_queued()
        elif self._closing is None:
            self._closing = asyncio.get_running_loop().call_later(GONE_SECONDS, self._link.close)

    # -- from the client ---------------------------------------------------------------------------

    def _start_pump(self) -> None:
        if self._state is State.OPEN and (self._pump is None or self._pump.done()):
            if self._is_http and may_have_body(self.scope):
                self._state = State.UPLOADING
            self._pump = asyncio.get_running_loop().create_task(self._keep_pumping())

    async def _keep_pumping(self) -> None:
        link = self._link
        try:
            if self._is_http:
                await self._pump_request()
            else:
                await self._pump_socket()
        except links.FrameTooLarge:
            await self._send({"type": "websocket.close", "code": MESSAGE_TOO_BIG})
            link.send(links.Event(dict(disconnect_message(self.scope, MESSAGE_TOO_BIG))))
            self._abandon()
        except Exception:
            _log.failure("a forwarded request cannot be read")
            link.close()

    async def _pump_request(self) -> None:
        while (message := await self._receive_unless_released()) is not None:
            if message["type"] == "http.disconnect":
                self._abandon()
                return
            if self._state is State.UPLOADING:
                await self._pass_on(message)
            if self._state is State.UPLOADING and not message.get("more_body"):
                self._state = State.OPEN

    async def _pump_socket(self) -> None:
        while self.is_open_socket or self._wanted > 0:
            self._wanted -= 1
            if (message := await self._receive_unless_released()) is None:
                return
            has_left = message["type"] == "websocket.disconnect"
            if has_left:
                self._state = State.ABANDONED
            await self._pass_on(message)
            if has_left:
                return

    async def _receive_unless_released(self) -> Message | None:
        if self._link.is_closed:
            return None
        message = await self._receive()
        # The server may have swallowed the cancellation.
        return None if self._state is State.RELEASED else message

    async def _pass_on(self, message: Message) -> None:
        link = self._link
        for piece in in_pieces(message):
            link.send(links.Event(dict(piece)))
            while link.is_congested:
                await link.changed()
