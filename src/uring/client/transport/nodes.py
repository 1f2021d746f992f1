"""The transport to nodes: one WebSocket for all commands, and REST for the other calls."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from copy import copy
from functools import partial
from typing import NamedTuple

from uring.client.transport.commands import Command
from uring.client.transport.connection import STAMPED, UNSTAMPED, Connection
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.json_text import encode
from uring.client.transport.operations import Operation
from uring.client.transport.requests import Answer, Call, Request
from uring.client.transport.websocket import NoWebSocket, WebSocket
from uring.errors import NotSupported, TooManyFailures, Unauthorized, Unavailable, UringError
from uring.runtime.base import Condition, Runtime, Task
from uring.runtime.errors import unreachable
from uring.runtime.network import Http, Network, NoResponse

COMMAND_BYTES_MAX = 2 * 2**20 - 64
"""Larger commands go by REST: nodes of earlier releases would close the WebSocket."""
HEDGE_SECONDS = 0.25
"""A renewal that has no answer after this time is also sent on a spare connection."""
_REFUSALS = (Unauthorized.status, TooManyFailures.status, Unavailable.status)
"""Answers of a node to the handshake that it would give to any request."""


class _Fallback(NamedTuple):
    """A note that a node must be asked by REST ``until`` some time."""

    until: float
    has_websocket: bool
    """True for a node of version 0.1, whose WebSocket serves for one watch."""


class _Lane:
    """A connection, or the attempt to open it."""

    opening: Task[None] | None = None
    socket: WebSocket | None = None
    """The socket of the last opening."""
    connection: Connection | None = None


class NodeTransport(Transport):
    """Sends commands over a connection to the present endpoint, and other requests by HTTP.

    If ``http`` is given, it sends the commands as well.
    """

    def __init__(
        self,
        runtime: Runtime,
        network: Network,
        endpoints: Sequence[str],
        limits: Limits,
        token: str | None = None,
        http: Http | None = None,
    ) -> None:
        super().__init__(runtime, endpoints, limits, token)
        self._network, self._http, self._is_rest_only = network, http, http is not None
        self._main, self._spare = _Lane(), _Lane()
        self._connections: set[Connection] = set()
        self._openings: set[Task[None]] = set()
        self._fallbacks: dict[str, _Fallback] = {}
        self._is_closed = False

    def move_on(self) -> None:
        super().move_on()
        if not self._current:
            self._network.rotate()  # all names were tried: another address may have another node
            if self._http is not None:
                self._http.close_idle()
        self._retire()

    async def close(self) -> None:
        self._is_closed = True
        for opening in list(self._openings):
            opening.cancel()
            await opening.wait()
        self._retire()
        for connection in list(self._connections):
            if not connection.socket.is_open:
                await connection.socket.until_closed()
        if self._http is not None:
            await self._http.close()

    async def fetch(
        self, path: str, write: Callable[[bytes], object], limit: float | None = None
    ) -> None:
        limit = limit or self.attempt_seconds
        (await self._send(Request("GET", path), self.endpoint, limit, write)).expect(200)

    async def open_websocket(
        self, on_text: Callable[[bytes], None], on_close: Callable[[str], None], timeout: float
    ) -> WebSocket:
        socket = WebSocket(self._runtime, on_text, on_close)
        await socket.open(self._network, self.endpoint, self._authorization, timeout)
        return socket

    async def connection(self) -> Connection | None:
        return await self._connect(self._main, self.endpoint, self.attempt_seconds)

    @property
    def has_websocket(self) -> bool:
        fallback = self._fallbacks.get(self.endpoint)
        return fallback is None or fallback.has_websocket

    async def _send(
        self,
        request: Request,
        endpoint: str,
        limit: float,
        write: Callable[[bytes], object] | None = None,
    ) -> Answer:
        if self._http is None:
            from uring.runtime.http import HttpClient  # most programs never need it

            self._http = HttpClient(self._runtime, self._network)
        headers = {**self._authorization, **request.headers}
        try:
            response = await self._http.request(
                endpoint, request.method, request.path, headers, request.body, limit, write
            )
        except NoResponse as error:
            raise request.unanswered(str(error)) from error.__cause__
        if self._is_closed:
            await self._http.close()
        return Answer.of(*response)

    def _deliver(self, request: Call, endpoint: str, limit: float) -> Awaitable[Answer]:
        if isinstance(request, Operation) or not isinstance(request, Command):
            over_http = request.for_http()
            assert over_http is not None
            return self._send(over_http, endpoint, limit)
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
            text = command.text
            if has_stamps and command.stamp:
                text = b"%b,%b" % (text[:-1], encode(command.stamp)[1:])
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
        if self._is_rest_only or (fallback and self._seconds() < fallback.until):
            return None
        if lane.opening is None or lane.opening.is_done:
            lane.connection = None
            lane.opening = self._runtime.start(self._open(lane, endpoint))
            self._openings = {each for each in self._openings if not each.is_done} | {lane.opening}
        opening = lane.opening  # which goes on for other calls if this one gives up
        if not await opening.wait(limit):
            if lane.socket is not None and lane.socket.was_reached:  # it is worth another round
                raise Unavailable(f"no answer from {endpoint} in {limit:.3g} s")
            raise unreachable(endpoint, TimeoutError())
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
        connection = Connection(self._runtime, endpoint, self._connections.discard)
        headers = {**self._authorization, "Sec-WebSocket-Protocol": f"{STAMPED}, {UNSTAMPED}"}
        lane.socket = connection.socket
        try:
            await connection.socket.open(self._network, endpoint, headers, self.attempt_seconds)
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
