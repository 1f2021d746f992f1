"""An HTTP/1.1 client based on h11.  Import this module lazily, because h11 is slow to import."""

from collections.abc import Callable, Mapping

import h11

from uring.utils.runtime.base import Condition, Runtime
from uring.utils.runtime.endpoints import SECURE
from uring.utils.runtime.errors import refused_certificate
from uring.utils.runtime.network import (
    CONNECT_SECONDS,
    READ_SECONDS,
    NoResponse,
    Response,
    Route,
    Stream,
)

IDLE_MAX = 16
"""The maximum number of idle keep-alive connections per endpoint."""
STALE_SECONDS = 1.5
"""How long a GET waits for a response on a reused connection before retrying on a new one.

A firewall may have silently dropped the connection while it was idle.
"""


class _Connection:
    stream: Stream

    def __init__(self, runtime: Runtime, on_data: Callable[[], None]) -> None:
        self._on_data = on_data
        self.http = h11.Connection(h11.CLIENT)
        self.changed = Condition(runtime)
        self.is_open = True
        self.was_kept = False
        self.error: BaseException | None = None

    def send(self, head: h11.Request, body: bytes | None) -> None:
        parts = (head, h11.Data(body or b""), h11.EndOfMessage())
        self.stream.write(b"".join(self.http.send(part) or b"" for part in parts))

    async def responds_within(self, seconds: float) -> bool:
        return await self.changed.until(lambda: any(self.http.trailing_data), seconds)

    def data_received(self, data: bytes) -> None:
        self._on_data()
        # An idle connection that receives data cannot be reused.  For example, a proxy may send a
        # 408 response just before it closes the connection.
        if self.http.our_state is h11.IDLE:
            self.is_open = False
            self.stream.abort()
        self.http.receive_data(data)
        self.changed.notify()

    def connection_lost(self, error: BaseException | None) -> None:
        self.is_open = False
        self.error = error
        self.http.receive_data(b"")
        self.changed.notify()


class HttpClient:
    """Implements ``network.Http``.  ``on_data`` is called whenever any bytes arrive."""

    def __init__(
        self, runtime: Runtime, network: Route, on_data: Callable[[], None] = lambda: None
    ) -> None:
        self._runtime = runtime
        self._network = network
        self._on_data = on_data
        self._idle: dict[str, list[_Connection]] = {}

    async def request(
        self,
        endpoint: str,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes | None,
        limit: float,
        write: Callable[[bytes], object] | None = None,
    ) -> Response:
        deadline = self._runtime.seconds() + limit
        lines = {"Host": endpoint.removeprefix(SECURE), **headers}
        if method != "GET":
            lines["Content-Length"] = str(len(body or b""))

        def seconds_left() -> float:
            return limit if write else deadline - self._runtime.seconds()

        connection = await self._connect(endpoint, limit)
        try:
            head = h11.Request(method=method, target=target, headers=[*lines.items()])
            connection.send(head, body)
            may_be_stale = connection.was_kept and method == "GET" and limit > 2 * STALE_SECONDS
            if may_be_stale and not await connection.responds_within(STALE_SECONDS):
                connection.stream.abort()
                self.close_idle()
                connection = await self._connect(endpoint, seconds_left())
                connection.send(head, body)
            response = await self._read(connection, seconds_left, write)
        except BaseException as error:
            connection.stream.abort()
            if isinstance(error, _Late):
                raise NoResponse(f"no answer from {endpoint} in {limit:.3g} s") from error
            if isinstance(error, h11.ProtocolError):
                lost = NoResponse(f"the connection to {endpoint} was lost ({error})")
                raise refused_certificate(endpoint, connection.error) or lost from error
            raise
        self._keep(endpoint, connection)
        return response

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
        connection = _Connection(self._runtime, self._on_data)
        wait = min(CONNECT_SECONDS, limit)
        connection.stream = await self._network.connect(endpoint, connection, wait)
        return connection

    def _keep(self, endpoint: str, connection: _Connection) -> None:
        """Return a connection to the idle pool, or close it if it cannot be reused."""
        http = connection.http
        idle = self._idle.setdefault(endpoint, [])
        if http.our_state is http.their_state is h11.DONE and len(idle) < IDLE_MAX:
            http.start_next_cycle()
            connection.was_kept = True
            idle.append(connection)
        else:
            connection.stream.abort()

    async def _read(
        self,
        connection: _Connection,
        seconds_left: Callable[[], float],
        write: Callable[[bytes], object] | None,
    ) -> Response:
        status = 0
        headers: dict[bytes, bytes] = {}
        pieces: list[bytes] = []
        while True:
            if not status and connection.http.trailing_data == (b"", True):
                raise h11.RemoteProtocolError("it was closed")  # h11 would name its own states
            event = connection.http.next_event()
            if event is h11.NEED_DATA:
                deadline = self._runtime.seconds() + seconds_left()
                size = len(connection.http.trailing_data[0])
                await connection.changed.wait(max(0.0, seconds_left()))
                # If the wait ended well after the deadline, this process was probably paused.  Wait
                # briefly for a response that arrived meanwhile, before reporting a timeout.
                if self._runtime.seconds() > deadline + READ_SECONDS:
                    await connection.changed.wait(READ_SECONDS)
                is_silent = connection.is_open and size == len(connection.http.trailing_data[0])
                if is_silent and self._runtime.seconds() >= deadline:
                    raise _Late
            elif isinstance(event, h11.Response):
                status = event.status_code
                headers = dict(event.headers)
            elif isinstance(event, h11.Data):
                (write if write and status == 200 else pieces.append)(bytes(event.data))
            elif isinstance(event, h11.EndOfMessage):
                return Response(status, b"".join(pieces), headers)
            elif not isinstance(event, h11.InformationalResponse):
                raise h11.RemoteProtocolError("it was closed")


class _Late(TimeoutError):
    """The deadline for the response has passed."""
