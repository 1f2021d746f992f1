"""The owner's end of forwarded requests."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, cast

from uring.client.routers import links
from uring.client.routers.failures import describe_failure
from uring.client.routers.live_key import LiveKey
from uring.client.routers.owners import Owners
from uring.client.routers.refusal import Refusal
from uring.integrations.asgi.bodies import in_pieces, may_have_body
from uring.integrations.asgi.call import AppCall, log_unless_disconnected
from uring.integrations.asgi.exchange import BURST_MESSAGES, disconnect_message, refuse_send
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import Message, Scope

ABNORMAL_CLOSURE = 1006


class Inbound:
    """A connection from an entry."""

    def __init__(self, link: links.Link, host: Host, owners: Owners) -> None:
        self.link = link
        self._host = host
        self._owners = owners
        self._forwarded: Forwarded | None = None
        self._is_retiring = False
        link.on_frame = self._on_frame

    def retire(self) -> None:
        """Say goodbye, as soon as no exchange is running."""
        if not self._is_retiring:
            self._is_retiring = True
            if self._forwarded is None:
                self.link.send(links.Goodbye())

    def _on_frame(self, frame: links.Frame) -> bool:
        if self._forwarded is not None:
            if type(frame) is not links.Event:
                self.link.abort()
                return False
            if frame.message.get("type") == "websocket.disconnect":
                self.link.close()  # from now on, the application's messages are refused
            return True
        # Anything else is the rest of a body that the previous exchange has not read.
        if not self._is_retiring:
            if type(frame) is links.Request:
                self._forwarded = Forwarded(self.link, frame, self._host, self._end_exchange)
                self._forwarded.start(self._owners)
            elif type(frame) is links.Ping:
                self.link.send(frame)
        return False

    def _end_exchange(self) -> None:
        self._forwarded = None
        self.link.discard_queued()
        self.link.wake()
        if self._is_retiring:
            self.link.send(links.Goodbye())


class _ForwardedCall(AppCall):
    def _unless_cut[T](self, operation: Awaitable[T]) -> Awaitable[T]:  # type: ignore[override]
        """Skip the costly cancellation: an interruption detaches the link, which ends each wait."""
        return operation


class Forwarded:
    """Plays the server's part for one request.  Once detached, it never touches the link again."""

    def __init__(
        self, link: links.Link, request: links.Request, host: Host, on_detach: Callable[[], None]
    ) -> None:
        self._link = link
        self._request = request
        self._key = host.conceal(request.key)
        self._host = host
        self._on_detach = on_detach
        self._scope = cast(Scope, request.scope)
        self._scope.update(host.scope)
        self._call = _ForwardedCall(self._scope, self._receive, self._send)
        self._call.on_end = self._end
        self._is_attached = True
        self._has_received = False
        self._sent = 0
        self._is_asking = False
        """Whether the entry has been asked for a message, or passes them on by itself."""

    def start(self, owners: Owners) -> None:
        host = self._host
        self._call.task = host.loop.create_task(self._serve(owners), context=host.variables.copy())

    async def _serve(self, owners: Owners) -> None:
        request = self._request
        call = self._call
        call.note_task()
        outcome: LiveKey | Refusal | None = owners.table.admit(self._key, call)
        if outcome is None:
            deadline = self._host.seconds() + request.seconds
            call.may_evict = request.may_evict
            outcome = await owners.acquire(self._key, call, request.may_claim, deadline)
        if isinstance(outcome, Refusal):
            self._link.send(outcome)
            self._detach()
        elif self._link.is_closed:
            outcome.leave(call)
        else:
            self._host.note_call(outcome.key)
            await call.run(self._host.app, outcome)
        call.dispose()

    def _detach(self) -> None:
        self._is_attached = False
        self._on_detach()

    def _end(self, error: BaseException | None) -> None:
        if error is not None:
            log_unless_disconnected(error, self._key)
        if not self._is_attached:
            return
        if self._call.is_finished:
            self._link.send(links.Ended(describe_failure(error, self._key)))
        else:
            self._link.close()
        self._detach()

    async def _receive(self) -> Message:
        link = self._link
        scope = self._scope
        if not self._has_received and self._is_attached:
            self._has_received = True
            if not may_have_body(scope):
                return {"type": "http.request", "body": b"", "more_body": False}
        while self._is_attached:
            if type(frame := link.take()) is links.Event:
                self._is_asking = scope["type"] == "http" or self._call.is_open_socket
                return frame.message
            if link.is_closed:
                break
            if not (self._is_asking or self._call.is_open_socket):
                self._is_asking = True
                link.send(links.Wanted(), has_more=True)
            await link.changed()
        return disconnect_message(scope, ABNORMAL_CLOSURE)

    async def _send(self, message: Message) -> None:
        link = self._link
        is_last = self._scope["type"] == "http" and self._call.progress.is_last(message)
        for piece in in_pieces(message):
            self._sent += 1
            if self._sent % BURST_MESSAGES == 0:
                await asyncio.sleep(0)
            while self._is_attached and link.is_congested:
                await link.changed()
            if link.is_closed or not self._is_attached:
                refuse_send(self._scope)
                return
            # Older versions of uvicorn drop a denial's body unless it follows in the same turn.
            is_start = piece["type"].endswith("http.response.start")
            link.send(links.Event(cast(dict[str, Any], piece)), has_more=is_start)
        if is_last:
            self._detach()
