"""Notices when the ASGI server stops.

ASGI says so only by the lifespan's shutdown, which uvicorn sends after its streams have ended.  By
then, its supervisor may have killed it.  uvicorn also stops without a signal, after its limit of
requests, so this module finds its server object.  Other servers need ``signals.py``.
"""

import asyncio
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from socket import socket
from types import FrameType
from typing import Any

from uring.client.routers.endings import POLL_SECONDS
from uring.integrations.asgi.interface import Scope, Send
from uring.integrations.private_parts import (
    HEARTBEAT,
    LAME_DUCK,
    RELOAD,
    REQUEST_LIMIT,
    UVICORN_FLOW,
    UVICORN_REQUEST,
    UVICORN_SERVER,
    UVICORN_SOCKETS,
)

_STARTUP = ("uvicorn.server", "startup")


class _ClosedListener:
    """Takes the place of listeners that were closed early, to show when uvicorn would have."""

    sockets = ()
    _is_serving = True

    def is_serving(self) -> bool:
        return self._is_serving

    def close(self) -> None:
        self._is_serving = False

    async def wait_closed(self) -> None:
        pass


class Uvicorn:
    """Wraps uvicorn's ``Server``.

    :param sockets: The listening sockets that it has inherited from its supervisor.
    """

    def __init__(self, server: Any, sockets: Iterable[socket] = ()) -> None:
        inodes = (os.fstat(each.fileno()).st_ino for each in sockets)
        self.sockets = " ".join(str(each) for each in inodes if each)  # some systems have none
        self._server = server
        self._cycles: dict[int, Any] | None = None

    @classmethod
    def starting(cls, scope: Scope) -> Uvicorn | None:
        """Return the server that is waiting for the startup of the lifespan ``scope``, if any."""
        if "uvicorn.server" not in sys.modules or not all(it.check() for it in UVICORN_SERVER):
            return None
        for optional in (UVICORN_SOCKETS, *UVICORN_FLOW):
            optional.check()
        servers = [
            cls(frame.f_locals["self"], frame.f_locals.get("sockets") or ())
            for task in asyncio.all_tasks()
            for frame in _awaiting_frames(task)
            if (frame.f_globals.get("__name__"), frame.f_code.co_name) == _STARTUP
        ]
        # Two servers can start in one loop.
        own = [each for each in servers if each._server.lifespan.state is scope["state"]]
        return next(iter(own or servers), None)

    def is_accepting(self) -> bool:
        server = self._server
        return not server.started or any(each.is_serving() for each in server.servers)

    @property
    def lame_duck_seconds(self) -> float:
        """A documented option, which older versions lack."""
        return getattr(self._server.config, "timeout_lame_duck", 0)

    @property
    def has_request_limit(self) -> bool:
        # gunicorn passes the largest integer if it has none.
        return 0 < (REQUEST_LIMIT.find(self._server.config) or 0) < sys.maxsize

    @property
    def reloads(self) -> bool:
        return bool(RELOAD.find(self._server.config))

    async def close_listeners(self) -> None:
        """Stop accepting connections, without stopping the server."""
        while not self._server.started:
            await asyncio.sleep(POLL_SECONDS)
        listeners = self._server.servers
        if self.is_accepting():
            self._server.servers = [_ClosedListener()]
        for listener in listeners:
            if isinstance(listener, asyncio.Server):
                # asyncio would drop the connections that it has accepted in the last turn.
                for each in listener.sockets:
                    listener.get_loop().remove_reader(each.fileno())
                await asyncio.sleep(0)
            listener.close()

    def drop_connection(self, scope: Scope) -> bool:
        """Close the connection of a request.  Return False if it has none of its own."""
        if not scope.get("http_version", "").startswith("1"):
            return False
        if not all(each.check() for each in UVICORN_REQUEST):
            return False
        cycle = self._find_cycle(scope)
        if cycle is None:
            return False
        cycle.disconnected = True
        cycle.transport.abort()  # ``close`` would wait for a stalled reader
        return True

    def _find_cycle(self, scope: Scope) -> Any:
        """A stop drops thousands of connections, so those of one turn share an index."""
        if self._cycles is None:
            connections = self._server.server_state.connections
            cycles = (getattr(each, "cycle", None) for each in connections)  # a WebSocket has none
            # Each request has its own "asgi" dictionary, which a copy of its scope shares.
            self._cycles = {id(each.scope["asgi"]): each for each in cycles if each is not None}
            asyncio.get_running_loop().call_soon(self._forget_cycles)
        return self._cycles.get(id(scope.get("asgi")))

    def _forget_cycles(self) -> None:
        self._cycles = None

    async def wait_for_stop(self) -> None:
        server = self._server
        while self.is_accepting() and not server.should_exit:
            if self.lame_duck_seconds and LAME_DUCK.find(server.server_state):
                return
            await asyncio.sleep(POLL_SECONDS)

    async def beat_until(self, is_over: Callable[[], bool]) -> None:
        """Keep gunicorn from killing the worker.  uvicorn does so only while it serves."""
        notify = HEARTBEAT.find(self._server.config)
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
