"""A conversation with a client, over HTTP or a WebSocket, that the router can interrupt."""

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any

import msgspec

from uring.client.routers.counting.traffic import Tally
from uring.client.routers.uses import UseKind
from uring.integrations.asgi.interface import Message, Receive, Scope, Send
from uring.integrations.asgi.servers import Uvicorn, break_quietly

SERVICE_RESTART = 1012
CLOSING_SECONDS = 2.0
"""How long the router's last message to a client may wait for a stalled reader."""
BURST_MESSAGES = 64
"""After this many messages, the loop gets a turn.  Sending to a client that has gone never blocks,
so a stream that waits for nothing else would otherwise stop the whole worker.  A turn for each
message would let Starlette cancel a stream outside its generator, whose cleanup is then late."""
INTERRUPTED = "the key or its owner went away; the request may have been executed"
STARTS = frozenset(("http.response.start", "websocket.accept", "websocket.http.response.start"))
_BODIES = ("http.response.body", "websocket.http.response.body", "http.response.zerocopysend")
_ENDS = ("websocket.close", "http.response.pathsend")
_SOCKET_STATUSES = {
    "websocket.accept": HTTPStatus.SWITCHING_PROTOCOLS,
    "websocket.close": HTTPStatus.FORBIDDEN,
}


class ClientDisconnected(OSError):
    """ASGI's way of telling an application that its message cannot be sent."""


class BrokenResponse(RuntimeError):
    """Makes the server close the connection, so that the response does not look complete."""


class ResponseProgress:
    """How far the response has come."""

    __slots__ = ("_has_trailers", "_headers", "is_complete", "start")

    def __init__(self) -> None:
        self.start = ""
        """The type of the message with which the response has started."""
        self.is_complete = False
        self._has_trailers = False
        self._headers: Iterable[Sequence[bytes]] = ()

    def note(self, message: Message) -> None:
        """Take note of a message that is about to be sent."""
        if message["type"] in STARTS:
            self.start = message["type"]
            self._has_trailers = message.get("trailers", False)
            self._headers = message.get("headers") or ()

    def kind(self, scope: Scope) -> UseKind:
        """Return the kind of the exchange, unless it is an upload."""
        if self.start == "websocket.accept":
            return "socket"
        if self.is_complete:
            return "background"
        method = scope.get("method", "GET")
        if not self.start:
            return "read" if method in ("GET", "HEAD") else "request"
        return "events" if method == "GET" and self._is_event_stream() else "download"

    def _is_event_stream(self) -> bool:
        return any(
            name.lower() == b"content-type" and value.lower().startswith(b"text/event-stream")
            for name, value in self._headers
        )

    def is_last(self, message: Message) -> bool:
        kind = message["type"]
        if kind in _BODIES:
            return not (message.get("more_body") or self._has_trailers)
        if kind == "http.response.trailers":
            return not message.get("more_trailers")
        return kind in _ENDS


def status_of(message: Message) -> int | None:
    """Return the HTTP status that ``message`` gives a response that has not begun, if any."""
    return message.get("status") or _SOCKET_STATUSES.get(message["type"])


def disconnect_message(scope: Scope, code: int) -> Message:
    if scope["type"] == "http":
        return {"type": "http.disconnect"}
    return {"type": "websocket.disconnect", "code": code, "reason": ""}


def refuse_send(scope: Scope) -> None:
    """Do what a server does with a message for a client that has gone."""
    version = scope.get("asgi", {}).get("spec_version", "2.0")
    if scope["type"] == "websocket" or tuple(map(int, version.split("."))) >= (2, 4):
        raise ClientDisconnected("the client has disconnected")


async def answer(scope: Scope, send: Send, status: int, detail: str) -> None:
    """Send one of the router's own responses, as RFC 9457 describes them."""
    prefix = "" if scope["type"] == "http" else "websocket."
    if prefix and "websocket.http.response" not in (scope.get("extensions") or ()):
        await send({"type": "websocket.close", "code": SERVICE_RESTART})
        return
    problem = {"title": HTTPStatus(status).phrase, "status": status, "detail": detail}
    body = msgspec.json.encode(problem)
    headers = [(b"content-type", b"application/problem+json")]
    headers.append((b"content-length", b"%d" % len(body)))
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        headers.append((b"retry-after", b"1"))
    await send({"type": f"{prefix}http.response.start", "status": status, "headers": headers})
    await send({"type": f"{prefix}http.response.body", "body": body})


class Exchange:
    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.scope = scope
        self.progress = ResponseProgress()
        self.is_cut = False
        """Whether the router has ended the conversation."""
        self.tally: Tally | None = None
        """Only a request's entry has one, until the response begins."""
        self._receive = receive
        self._send = send
        self._flow = getattr(getattr(send, "__self__", None), "flow", None)
        """Set if ``send`` comes straight from uvicorn; see ``private_parts.UVICORN_FLOW``."""
        self._waiting: list[asyncio.Task[Any]] = []

    @property
    def is_open_socket(self) -> bool:
        return self.progress.start == "websocket.accept"

    @property
    def kind(self) -> UseKind:
        return self.progress.kind(self.scope)

    def interrupt(self) -> None:
        """Cut the conversation, and wake whoever waits for the server."""
        if not self.is_cut:
            self.is_cut = True
            for task in self._waiting:
                task.cancel()

    def _respond(self, message: Message) -> Awaitable[None]:
        """Send one of the application's messages."""
        # Reading the status here saves a call for each HTTP request.
        if self.tally is not None and (status := message.get("status") or status_of(message)):
            self.tally.count(status)
            self.tally = None
        # uvicorn's ``send`` waits only while writing is paused, and the guard is costly.
        if not getattr(self._flow, "write_paused", True):
            return self._send(message)
        return self._unless_cut(self._send(message))

    async def _unless_cut[T](self, operation: Awaitable[T]) -> T | None:
        """Await the server's ``receive`` or ``send``.  Return None if it is interrupted.

        This cancels only that one wait, as ``asyncio.timeout`` does, and needs no further task.
        """
        task: Any = asyncio.current_task()
        cancellations = task.cancelling()
        self._waiting.append(task)
        try:
            return await operation
        except asyncio.CancelledError:
            if not self.is_cut or task.cancelling() > cancellations + 1:
                raise
            return None
        finally:
            self._waiting.remove(task)
            if self.is_cut:
                task.uncancel()

    async def break_off(self, uvicorn: Uvicorn | None) -> None:
        """Tell the client that the conversation has ended before the application did."""
        if self.tally is not None:
            self.tally.route = "failed"
        if self.progress.is_complete:
            return
        if self.progress.start and not self.is_open_socket:
            if break_quietly(uvicorn, self.scope, self._send):
                return
            raise BrokenResponse("the response was broken off, because its key or owner is gone")
        # The client may be gone, too, and each server raises something else then.
        with suppress(Exception):
            async with asyncio.timeout(CLOSING_SECONDS):
                if self.is_open_socket:
                    await self._send({"type": "websocket.close", "code": SERVICE_RESTART})
                else:
                    await answer(self.scope, self._send, HTTPStatus.BAD_GATEWAY, INTERRUPTED)
