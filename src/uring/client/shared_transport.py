"""The transport of the client: one WebSocket for everything, and REST where there is none."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from copy import copy
from functools import partial
from typing import NamedTuple

from uring.client.commands import Command
from uring.client.connection import STAMPED, UNSTAMPED, Connection
from uring.client.framing import NoWebSocket, WebSocket
from uring.client.json_text import encode
from uring.client.network import Network
from uring.client.runtime.base import Condition, Runtime, Task
from uring.client.transport import Answer, Call, Limits, Request, Transport
from uring.errors import NotSupported, TooManyFailures, Unauthorized, Unavailable, UringError

COMMAND_BYTES_MAX = 2 * 2**20 - 64
"""A node closes the WebSocket after a larger message."""
HEDGE_SECONDS = 0.25
"""A renewal that has no answer after this time is also sent on a spare connection."""
_REFUSALS = (Unauthorized.status, TooManyFailures.status, Unavailable.status)
"""Answers of a node to the handshake that it would give to any request."""


class _Fallback(NamedTuple):
    """The knowledge that a node must be asked by REST, which holds ``until`` some time."""

    until: float
    has_websocket: bool
    """True for a node of version 0.1, whose WebSocket serves for one watch."""


class _Lane:
    """A connection, or the attempt to open it."""

    opening: Task[None] | None = None
    connection: Connection | None = None


class SharedTransport(Transport):
    """Sends commands over a connection to the present endpoint, and other requests by HTTP."""

    def __init__(
        self,
        endpoints: Sequence[str],
        limits: Limits,
        token: str | None,
        runtime: Runtime,
        network: Network,
    ) -> None:
        super().__init__(endpoints, limits, token)
        self.network = network
        self._runtime, self._seconds = runtime, runtime.seconds
        self._main, self._spare = _Lane(), _Lane()
        self._connections: set[Connection] = set()
        self._openings: set[Task[None]] = set()
        self._fallbacks: dict[str, _Fallback] = {}
        self._is_closed = False

    def move_on(self) -> None:
        super().move_on()
        if not self._current:
            self.network.rotate()  # all names were tried: another address may have another node
        self._retire()

    async def close(self) -> None:
        """Close all connections when their calls have ended; a later call opens one for itself."""
        self._is_closed = True
        for opening in list(self._openings):
            opening.cancel()
            await opening.wait()
        self._retire()
        for connection in list(self._connections):
            if not connection.socket.is_open:
                await connection.socket.until_closed()
        await self.network.close()

    def fetch(
        self, path: str, write: Callable[[bytes], object], limit: float | None = None
    ) -> Awaitable[None]:
        """Pass a body to ``write``; see :meth:`uring.client.network.Http.fetch`."""
        limit = limit or self.attempt_seconds
        return self.network.http.fetch(path, self._authorization, self.endpoint, limit, write)

    async def open(self, socket: WebSocket, timeout: float) -> None:
        """Connect a WebSocket that is not shared to the present endpoint."""
        await socket.open(self.network, self.endpoint, self._authorization, timeout)

    async def connection(self) -> Connection | None:
        """Return the connection to the present endpoint, or None if it must be asked by REST."""
        return await self._connect(self._main, self.endpoint, self.attempt_seconds)

    @property
    def has_websocket(self) -> bool:
        """False if the present endpoint is known to be behind a proxy without WebSockets."""
        fallback = self._fallbacks.get(self.endpoint)
        return fallback is None or fallback.has_websocket

    async def _pause(self, seconds: float) -> None:
        await self._runtime.sleep(seconds)

    async def _send(self, request: Request, endpoint: str, limit: float) -> Answer:
        answer = await self.network.http.send(request, self._authorization, endpoint, limit)
        if self._is_closed:
            await self.network.close()
        return answer

    def _deliver(self, request: Call, endpoint: str, limit: float) -> Awaitable[Answer]:
        if not isinstance(request, Command):
            return super()._deliver(request, endpoint, limit)
        if request.name == "KeepAlive" and self._main.connection is not None:
            return self._hedged(request, endpoint, limit)
        return self._command(self._main, request, endpoint, limit)

    async def _command(self, lane: _Lane, command: Command, endpoint: str, limit: float) -> Answer:
        connection = lane.connection
        if connection is None or not connection.socket.is_open:
            began = self._seconds()
            connection = await self._connect(lane, endpoint, limit)
            limit = max(limit / 4, limit - (self._seconds() - began))
        if connection is not None:
            has_stamps = connection.socket.subprotocol == STAMPED
            if command.name == "Stamp" and not has_stamps:
                return Answer(0, 200, None)
            text = encode(command.fields | command.stamp if has_stamps else command.fields)
            if len(text) <= COMMAND_BYTES_MAX:
                connection.closes_when_idle |= self._is_closed or lane is self._spare
                return await connection.call(command, text, limit)
        request = command.for_http()
        if request is None:
            return Answer(0, NotSupported.status, None)
        return await self._send(request, endpoint, limit)

    async def _hedged(self, command: Command, endpoint: str, limit: float) -> Answer:
        """Send a renewal, which must not wait behind a large transfer on the shared connection."""
        changed, delay = Condition(self._runtime), min(HEDGE_SECONDS, limit / 3)
        start = partial(self._runtime.start, on_end=changed.notify)
        attempts = [start(self._command(self._main, command, endpoint, limit))]
        try:
            if not await attempts[0].wait(delay) and endpoint == self.endpoint:
                attempts.append(start(self._command(self._spare, command, endpoint, limit - delay)))
            while True:
                for attempt in attempts:
                    if attempt.is_done and attempt.error is None:
                        return attempt.result()
                if attempts[0].is_done:
                    return attempts[0].result()
                await changed.wait()
        finally:
            for attempt in attempts:
                attempt.cancel()

    # -- connections -----------------------------------------------------------------------------

    async def _connect(self, lane: _Lane, endpoint: str, limit: float) -> Connection | None:
        """Return the open connection of a lane, or None for REST.  Raises UringError."""
        if lane.connection is not None and lane.connection.socket.is_open:
            return lane.connection
        fallback = self._fallbacks.get(endpoint)
        if not self.network.has_streams or (fallback and self._seconds() < fallback.until):
            return None
        if lane.opening is None or lane.opening.is_done:
            lane.connection = None
            lane.opening = self._runtime.start(self._open(lane, endpoint))
            self._openings = {each for each in self._openings if not each.is_done} | {lane.opening}
        opening = lane.opening  # which goes on for other calls if this one gives up
        if not await opening.wait(limit):
            raise self.network.no_answer(endpoint)
        if isinstance(opening.error, UringError):
            raise copy(opening.error) from opening.error.__cause__  # each has its own traceback
        if not opening.is_cancelled:
            opening.result()
            if lane.connection is None and endpoint in self._fallbacks:
                return None
        if lane.connection is None or not lane.connection.socket.is_open:
            raise Unavailable(f"the connection to {endpoint} was closed")
        return lane.connection

    async def _open(self, lane: _Lane, endpoint: str) -> None:
        connection = Connection(self._runtime, self.network, endpoint, self._connections.discard)
        headers = {**self._authorization, "Sec-WebSocket-Protocol": f"{STAMPED}, {UNSTAMPED}"}
        try:
            await connection.socket.open(self.network, endpoint, headers, self.attempt_seconds)
        except NoWebSocket as error:
            self._fall_back(endpoint, error)
            return
        self._connections.add(connection)
        if connection.socket.subprotocol not in (STAMPED, UNSTAMPED):
            self._fallbacks[endpoint] = _Fallback(self._seconds() + 60, has_websocket=True)
            connection.retire()
        elif lane is self._main or lane is self._spare:
            self._fallbacks.pop(endpoint, None)
            lane.connection = connection
        else:  # the client has moved on
            connection.retire()

    def _fall_back(self, endpoint: str, error: NoWebSocket) -> None:
        """Use REST for a while after a failed handshake, or raise the node's refusal."""
        answer = error.answer
        if answer is None:  # more likely a node that has failed than a proxy
            seconds = 2 * self.attempt_seconds if error.is_silent else 1
        elif answer.code in _REFUSALS and isinstance(answer.data, dict) and "code" in answer.data:
            raise answer.exception()
        else:
            seconds = 1 if answer.code >= 502 else 60  # 502: the proxy has no node now
        self._fallbacks[endpoint] = _Fallback(self._seconds() + seconds, has_websocket=False)
        if error.is_silent:
            raise error

    def _retire(self) -> None:
        """Let the next call open another connection."""
        lanes, self._main, self._spare = (self._main, self._spare), _Lane(), _Lane()
        for lane in lanes:
            if lane.connection is not None:
                lane.connection.retire()
