"""HTTP/1.1 by h11 over the connections of a runtime, for the REST API without Twisted."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import h11

from uring.client.endpoints import SECURE
from uring.client.errors import refused_certificate
from uring.client.network import Network, Stream
from uring.client.runtime.base import Condition, Runtime
from uring.client.transport import CONNECT_SECONDS, Answer, Request

IDLE_MAX = 16
"""Connections that are kept for the next request, for each endpoint."""


class _Connection:
    stream: Stream

    def __init__(self, runtime: Runtime) -> None:
        self.http = h11.Connection(h11.CLIENT)
        self.changed = Condition(runtime)
        self.is_open = True
        self.error: BaseException | None = None

    def data_received(self, data: bytes) -> None:
        if self.http.our_state is h11.IDLE:  # such as a proxy's 408 before it closes
            self.is_open = False
            self.stream.abort()
        self.http.receive_data(data)
        self.changed.notify()

    def connection_lost(self, error: BaseException | None) -> None:
        self.is_open, self.error = False, error
        self.http.receive_data(b"")
        self.changed.notify()


class HttpPool:
    """See :class:`uring.client.network.Http`."""

    def __init__(self, runtime: Runtime, network: Network) -> None:
        self._runtime, self._network = runtime, network
        self._idle: dict[str, list[_Connection]] = {}

    async def send(
        self, request: Request, headers: Mapping[str, str], endpoint: str, limit: float
    ) -> Answer:
        deadline = self._runtime.seconds() + limit
        connection = await self._connect(endpoint, limit)
        return await self._exchange(
            connection, request, headers, endpoint, lambda: deadline - self._runtime.seconds()
        )

    async def fetch(
        self,
        path: str,
        headers: Mapping[str, str],
        endpoint: str,
        limit: float,
        write: Callable[[bytes], object],
    ) -> None:
        connection, request = await self._connect(endpoint, limit), Request("GET", path)
        answer = await self._exchange(connection, request, headers, endpoint, lambda: limit, write)
        answer.expect(200)

    def close_idle(self) -> list[_Connection]:
        """Close the idle connections, and return them."""
        idle, self._idle = self._idle, {}
        connections = [each for some in idle.values() for each in some if each.is_open]
        for connection in connections:
            connection.stream.abort()
        return connections

    async def close(self) -> None:
        for connection in self.close_idle():
            while connection.is_open:
                await connection.changed.wait()

    async def _connect(self, endpoint: str, limit: float) -> _Connection:
        idle = self._idle.get(endpoint, [])
        while idle:
            if (connection := idle.pop()).is_open:
                return connection
        connection = _Connection(self._runtime)
        wait = min(CONNECT_SECONDS, limit)
        connection.stream = await self._network.connect(endpoint, connection, wait)
        return connection

    async def _exchange(
        self,
        connection: _Connection,
        request: Request,
        headers: Mapping[str, str],
        endpoint: str,
        seconds_left: Callable[[], float],
        write: Callable[[bytes], object] | None = None,
    ) -> Answer:
        """Send a request, and read its answer; ``write`` gets the body if the status is 200."""
        http, body = connection.http, request.body or b""
        lines = {"Host": endpoint.removeprefix(SECURE), **headers, **request.headers}
        if not request.is_read:
            lines["Content-Length"] = str(len(body))
        head = h11.Request(method=request.method, target=request.path, headers=[*lines.items()])
        parts = (head, h11.Data(body), h11.EndOfMessage())
        try:
            connection.stream.write(b"".join(http.send(part) or b"" for part in parts))
            answer = await self._read(connection, seconds_left, write)
        except BaseException as error:
            connection.stream.abort()
            if isinstance(error, _Late):
                raise request.unanswered(f"no answer from {endpoint} in time") from None
            if isinstance(error, h11.ProtocolError):
                why = f"the connection to {endpoint} was lost ({error})"
                refused = refused_certificate(endpoint, connection.error)
                raise refused or request.unanswered(why) from error
            raise
        idle = self._idle.setdefault(endpoint, [])
        if http.our_state is http.their_state is h11.DONE and len(idle) < IDLE_MAX:
            http.start_next_cycle()
            idle.append(connection)
        else:
            connection.stream.abort()
        return answer

    async def _read(
        self,
        connection: _Connection,
        seconds_left: Callable[[], float],
        write: Callable[[bytes], object] | None,
    ) -> Answer:
        status, etag = 0, b""
        pieces: list[bytes] = []
        while True:
            event = connection.http.next_event()
            if event is h11.NEED_DATA:
                deadline = self._runtime.seconds() + seconds_left()
                size = len(connection.http.trailing_data[0])
                await connection.changed.wait(max(0.0, seconds_left()))
                is_silent = connection.is_open and size == len(connection.http.trailing_data[0])
                if is_silent and self._runtime.seconds() >= deadline:
                    raise _Late
            elif isinstance(event, h11.Response):
                status, etag = event.status_code, dict(event.headers).get(b"etag", b"")
            elif isinstance(event, h11.Data):
                (write if write and status == 200 else pieces.append)(bytes(event.data))
            elif isinstance(event, h11.EndOfMessage):
                return Answer.of(status, b"".join(pieces), etag.decode("latin-1"))
            elif not isinstance(event, h11.InformationalResponse):
                raise h11.RemoteProtocolError("it was closed")


class _Late(Exception):
    """The time for an answer is over."""
