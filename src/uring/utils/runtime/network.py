"""The interfaces of connections, and of requests by HTTP."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

CONNECT_SECONDS = 3.0
"""Time-out for a connection: a machine that is switched off does not answer at all."""
READ_SECONDS = 0.1
"""The time in which a process reads what has arrived while it was paused."""


class Stream(Protocol):
    """A connection.  The methods are those of asyncio's transports."""

    def write(self, data: bytes, /) -> None: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...


class Receiver(Protocol):
    """Gets what arrives on a connection."""

    def data_received(self, data: bytes, /) -> None: ...
    def connection_lost(self, error: BaseException | None, /) -> None: ...


class Route(Protocol):
    """Opens connections."""

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        """Open a connection, with TLS for https://.  Raises Unreachable."""


class Network(Route, Protocol):
    """Opens each connection at the first address of its endpoint that accepts it."""

    async def routes(self, endpoint: str, timeout: float) -> Sequence[Route]:
        """Look up the name, and return a route to each of its addresses.  Raises Unreachable."""

    def rotate(self) -> None:
        """Let new connections begin with the next address of each host name."""


class Response(NamedTuple):
    status: int
    body: bytes
    etag: str


class NoResponse(Exception):
    """A request may have arrived, but its response has not, or only in part."""


class Http(Protocol):
    """Sends requests over persistent connections, and never repeats one with an effect."""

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
        """Return the response within ``limit`` seconds.  Raises Unreachable or NoResponse.

        ``write`` gets the body in pieces if the status is 200, and ``limit`` then applies to each
        piece.  An exception of ``write`` ends the request.
        """

    def close_idle(self) -> object:
        """Begin to close the connections that were kept for the next request."""

    async def close(self) -> None:
        """Close the idle connections, and wait for their end."""
