"""Notices when the ASGI server stops.

ASGI says so only by the lifespan's shutdown, which uvicorn sends after its streams have ended.  By
then, its supervisor may have killed it.  uvicorn also stops without a signal, after its limit of
requests, so this module finds its server object.  For other servers, it watches the signals.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from types import FrameType, MethodType
from typing import Any

from uring.client.routers.endings import POLL_SECONDS
from uring.integrations.asgi.interface import Scope, Send
from uring.integrations.private_parts import UVICORN_REQUEST, UVICORN_SERVER

_STARTUP = ("uvicorn.server", "startup")


class Uvicorn:
    """Wraps uvicorn's ``Server``, whose signal handlers remain unchanged."""

    def __init__(self, server: Any) -> None:
        self._server = server

    @classmethod
    def starting(cls, scope: Scope) -> Uvicorn | None:
        """Return the server that is waiting for the startup of the lifespan ``scope``, if any."""
        if "uvicorn.server" not in sys.modules or not all(it.check() for it in UVICORN_SERVER):
            return None
        servers = [
            frame.f_locals["self"]
            for task in asyncio.all_tasks()
            for frame in _awaiting_frames(task)
            if (frame.f_globals.get("__name__"), frame.f_code.co_name) == _STARTUP
        ]
        # Two servers can start in one loop.
        own = [each for each in servers if each.lifespan.state is scope["state"]]
        return next(map(cls, own or servers), None)

    def is_accepting(self) -> bool:
        server = self._server
        return not server.started or any(each.is_serving() for each in server.servers)

    def drop_connection(self, scope: Scope) -> bool:
        """Close the connection of a request.  Return False if it has none of its own."""
        if not scope.get("http_version", "").startswith("1"):
            return False
        if not all(each.check() for each in UVICORN_REQUEST):
            return False
        for connection in self._server.server_state.connections:
            cycle = getattr(connection, "cycle", None)
            # Each request has its own "asgi" dictionary, which a copy of its scope shares.
            if cycle is not None and cycle.scope["asgi"] is scope.get("asgi"):
                cycle.disconnected = True
                cycle.transport.abort()  # ``close`` would wait for a stalled reader
                return True
        return False

    async def wait_for_stop(self) -> None:
        server = self._server
        while self.is_accepting() and not server.should_exit:
            if getattr(server.server_state, "lame_duck", False):
                return
            await asyncio.sleep(POLL_SECONDS)

    async def beat_until(self, is_over: Callable[[], bool]) -> None:
        """Keep gunicorn from killing the worker.  uvicorn does so only while it serves."""
        notify: Callable[[], Awaitable[None]] | None = self._server.config.callback_notify
        while not is_over():
            if notify is not None:
                await notify()
            await asyncio.sleep(POLL_SECONDS)


def _awaiting_frames(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    awaiting: Any = task.get_coro()
    while (frame := getattr(awaiting, "cr_frame", None)) is not None:
        yield frame
        awaiting = awaiting.cr_await


def break_quietly(uvicorn: Uvicorn | None, scope: Scope, send: Send) -> bool:
    """Make sure that a response breaks off if its call returns now, or return False.

    ASGI's only way to do so is an exception.  The server would log its traceback, and Starlette's
    BaseHTTPMiddleware would complete the response first.
    """
    if uvicorn is not None:
        return uvicorn.drop_connection(scope)
    return type(getattr(send, "__self__", None)).__module__.startswith("granian.")


@contextmanager
def on_exit_signal(stop: Callable[[], None]) -> Iterator[None]:
    """Call ``stop`` in the loop whenever the server's own handler of SIGTERM or SIGINT runs."""
    loop = asyncio.get_running_loop()
    process = os.getpid()
    previous: dict[int, Any] = {}
    installed: dict[int, Any] = {}
    is_active = True

    def handle(number: int, frame: Any) -> None:
        if is_active and os.getpid() == process and not loop.is_closed():
            loop.call_soon_threadsafe(stop)
        previous[number](number, frame)

    if threading.current_thread() is threading.main_thread():
        for number in (signal.SIGTERM, signal.SIGINT):
            if callable(handler := signal.getsignal(number)):
                previous[number] = handler
                installed[number] = _bound_like(handler, handle)
                signal.signal(number, installed[number])
    try:
        yield
    finally:
        is_active = False
        for each, handler in previous.items():
            if signal.getsignal(each) is installed[each]:
                signal.signal(each, handler)


def _bound_like(model: object, handle: Callable[[int, Any], None]) -> Callable[..., None]:
    """Libraries such as sse-starlette find the server as its handler's ``__self__``."""
    server = getattr(model, "__self__", None)
    if server is None:
        return handle
    return MethodType(lambda _, number, frame: handle(number, frame), server)
