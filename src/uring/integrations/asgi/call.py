"""Calls the application for a request whose key this process owns."""

import asyncio
import math
from collections.abc import Callable
from copy import copy
from typing import cast

from uring.client.routers.failures import describe_failure, log_failure
from uring.client.routers.live_key import LiveKey
from uring.client.routers.uses import Use, UseKind
from uring.integrations.asgi.claims import Claims
from uring.integrations.asgi.exchange import (
    BURST_MESSAGES,
    SERVICE_RESTART,
    Exchange,
    ResponseProgress,
    disconnect_message,
    refuse_send,
)
from uring.integrations.asgi.interface import App, Message
from uring.integrations.asgi.owned import owned_of
from uring.integrations.asgi.threads import Threads
from uring.utils.runtime.asyncio import AsyncioRuntime

_runtime = AsyncioRuntime()


class AppCall(Exchange, Use):
    """A use of a key, which lasts until the application returns.

    An interrupted call receives a disconnect, and its messages are discarded.  ``endings.py`` in
    :mod:`uring.client.routers` decides whether it is also cancelled.
    """

    on_end: Callable[[BaseException | None], None]
    """Called once, when the application returns or the call is interrupted."""
    task: asyncio.Task[None]
    """The task that runs the call.  The event loop keeps only a weak reference to it."""
    is_finished = False
    """Whether the application has returned without an interruption."""
    _live: LiveKey | None = None
    _threads: Threads
    _unsent: ResponseProgress | None = None
    """After an interruption, how far the response has come in the application's eyes."""
    _is_uploading = False
    _is_running = False
    _may_hide_threads = False
    _refused = 0
    _receivers = 0
    _asked_at = math.inf
    """When the application has first asked for its request, until all of it has arrived."""
    _has_request = False

    @property
    def kind(self) -> UseKind:
        if self._live is not None and not self._is_running:
            return "background"
        kind = (self._unsent or self.progress).kind(self.scope)
        return "upload" if self._is_uploading and kind == "request" else kind

    @property
    def waiting_since(self) -> float:
        """Since when the application has been reading its request, if it is waiting for more."""
        return self._asked_at if self._receivers else math.inf

    def is_in_thread(self) -> bool:
        return self._is_running and self._threads.is_awaited()

    def interrupt(self) -> None:
        if self.is_cut:
            return
        self._unsent = copy(self.progress)
        super().interrupt()
        self.on_end(None)
        if self._live is not None:
            self._live.interrupt(self)  # the server can interrupt a call, too

    def cancel(self) -> None:
        if self._is_running:
            self._may_hide_threads = True
            self._threads.look()
            self.task.cancel()

    def note_task(self) -> None:
        """An eager task starts before ``create_task`` has returned it."""
        self.task = cast("asyncio.Task[None]", asyncio.current_task())

    async def run(self, app: App, live: LiveKey) -> None:
        """Call the application, and then leave the key, which has admitted this call."""
        self.note_task()
        self._live = live
        self._threads = Threads()
        self._threads.adopt_context()
        self._end(await self._call(app, live), live.key)
        try:
            if self._may_hide_threads:
                await self._threads.wait()
        finally:
            live.leave(self)

    async def _call(self, app: App, live: LiveKey) -> BaseException | None:
        scope = self.scope
        claims = Claims()
        claims.adopt_context()  # the call has its own task, so there is nothing to restore
        self._is_running = True
        try:
            # Some test clients pass the same state to every request.
            scope["state"] = {**scope.get("state", {})}
            if live.token:  # sessions have no ownership
                scope["state"]["owned"] = owned_of(live)
            if self._check_held():
                await app(scope, self._receive_for_app, self._send_for_app)
        except GeneratorExit:
            raise
        except BaseException as error:
            return error
        finally:
            self._is_running = False
            claims.close()
        return None

    def _end(self, error: BaseException | None, key: str) -> None:
        if not self.is_cut:
            super().interrupt()  # a task that the application has left behind must not go on
            self.is_finished = True
            self.on_end(error)
        elif error is not None and not self.has_noticed_disconnect:
            log_unless_disconnected(error, key)
        elif error is not None and not _follows_disconnect(error):
            # Frameworks raise all sorts of exceptions once their client is gone.
            text = "an interrupted request for the key {key!r:.100} has raised {error!r}"
            _runtime.log.warn(text, key=str(key), error=describe_failure(error, key))

    def dispose(self) -> None:
        """Break an ended call's reference cycles, which spares the garbage collector."""
        self.is_cut = True
        del self.on_end, self.task, self._receive, self._send

    def _check_held(self) -> bool:
        if self._live is not None and not self._live.is_held:
            self.interrupt()
        return not self.is_cut

    async def _note_disconnect(self) -> None:
        # Another request can write to this socket, but this call learns nothing from that.
        if self.has_noticed_disconnect or not (self._is_running and self._threads.is_current):
            return
        self.has_noticed_disconnect = True
        # Django and Starlette cancel their view now.  Its thread may be writing to a vnode.
        has_files = self._live is not None and self._live.vnode is not None
        if self.is_cut or (has_files and self.kind != "background"):
            self._may_hide_threads = True
            await self._threads.look_soon()

    async def _receive_for_app(self) -> Message:
        if not (self._has_request or self._is_uploading):
            self._asked_at = _runtime.seconds()
        self._receivers += 1
        try:
            message = None if self.is_cut else await self._unless_cut(self._receive())
        finally:
            self._receivers -= 1
        if message is None or not self._check_held():
            message = disconnect_message(self.scope, SERVICE_RESTART)
        elif message.get("code") == SERVICE_RESTART:  # the server or the entry is stopping
            self.interrupt()
        if message["type"].endswith(".disconnect"):
            await self._note_disconnect()
        self._is_uploading = message.get("more_body", False)
        if not self._is_uploading:
            self._has_request = True
            self._asked_at = math.inf
        return message

    async def _send_for_app(self, message: Message) -> None:
        live = self._live
        is_held = self._check_held()
        (self._unsent or self.progress).note(message)
        try:
            if is_held:
                if live is not None and not live.is_wanted:
                    self._note_acceptance(live, message)
                await self._respond(message)
            else:
                await self._refuse()
        except OSError:
            await self._note_disconnect()
            raise
        progress = self._unsent or self.progress
        if progress.is_last(message):
            progress.is_complete = True
            if self.is_open_socket:  # the application has closed it
                await self._note_disconnect()

    async def _refuse(self) -> None:
        self._refused += 1
        if self._refused % BURST_MESSAGES == 0:
            await asyncio.sleep(0)
        refuse_send(self.scope)

    def _note_acceptance(self, live: LiveKey, message: Message) -> None:
        """Strangers can name any key, and a CORS preflight succeeds without authentication."""
        if message["type"] != "http.response.start":
            live.is_wanted = self.is_open_socket
        elif self.scope["method"] != "OPTIONS":
            live.is_wanted = message["status"] in range(200, 300)
            live.has_redirected |= message["status"] in range(300, 400)


def log_unless_disconnected(error: BaseException, key: str) -> None:
    """Log an exception that no server will see, unless it only says that the client is gone."""
    if not _follows_disconnect(error):
        log_failure(_runtime, "the application has failed for the key {key!r:.100}", error, key)


def _follows_disconnect(error: BaseException) -> bool:
    """Each framework has exceptions of its own, such as Starlette's WebSocketDisconnect."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(_follows_disconnect, error.exceptions))
    return isinstance(error, asyncio.CancelledError) or any(
        type(each).__name__.endswith(("Disconnect", "Disconnected"))
        for each in (error, error.__context__)
    )
