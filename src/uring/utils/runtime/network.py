"""The interfaces for connections and HTTP requests."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

CONNECT_SECONDS = 3.0
"""The connection timeout.  It is needed because a powered-off machine never responds."""
READ_SECONDS = 0.1
"""The grace period after a timeout that expired while this process was paused.

A response may have arrived during the pause, and the process needs this time to read it.
"""
READ_BYTES = 1 << 18
"""The size of an event loop's read buffer.  Smaller reads slow down large transfers."""


class Stream(Protocol):
    """The sending side of a connection.  The methods behave like those of an asyncio transport."""

    def write(self, data: bytes, /) -> None: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...


class PausableStream(Stream, Protocol):
    """A stream with back pressure in both directions, as the asyncio runtime provides."""

    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...

    def watch_writes(self, on_change: Callable[[bool], None], /) -> None:
        """Call ``on_change`` with True when the write buffer is full, and with False afterwards."""

    def keep_alive(self, seconds: int, /) -> None:
        """Have the kernel probe the connection when it has been silent for ``seconds``."""

    def unanswered_seconds(self) -> float:
        """Return how long the other machine has ignored this connection's packets, or 0.

        A program that only does not read still answers them.  Only Linux can tell.
        """


class Receiver(Protocol):
    """The callbacks for a connection's incoming data and its closing."""

    def data_received(self, data: bytes, /) -> None: ...
    def connection_lost(self, error: BaseException | None, /) -> None: ...


class Acceptor(Receiver, Protocol):
    """The receiver of an incoming connection.  Data may arrive before the stream does."""

    def connection_made(self, stream: Stream, /) -> None: ...


class Listener(Protocol):
    port: int

    def close(self) -> None:
        """Stop accepting connections.  Those that are open stay open."""


class Route(Protocol):
    """A way to open connections, either to one fixed address or to any address of a host."""

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        """Open a connection, with TLS for https://.  Raises Unreachable if that fails."""


class Network(Route, Protocol):
    """Connects to an endpoint through the first of its addresses that accepts the connection."""

    async def routes(self, endpoint: str, timeout: float) -> Sequence[Route]:
        """Resolve the host name, and return a route for each address.

        Raises Unreachable if the name cannot be resolved.
        """

    def trust(self, ca: str | None) -> None:
        """Verify further TLS connections with the CAs in the file ``ca``."""

    def rotate(self) -> None:
        """Change which address is tried first when a host name resolves to several addresses."""

    async def listen(self, host: str, port: int, accept: Callable[[], Acceptor]) -> Listener:
        """Call ``accept`` for each incoming TCP connection.  Raises OSError if binding fails."""


class Response(NamedTuple):
    status: int
    body: bytes
    headers: Mapping[bytes, bytes]
    """The names are in lower case."""

    def header(self, name: str) -> str:
        """Return a header's value, or "" if the response does not have it."""
        return self.headers.get(name.lower().encode(), b"").decode("latin-1")


class NoResponse(Exception):
    """The request may have reached the server, but no complete response was received."""


class Http(Protocol):
    """An HTTP client with persistent connections.  It never resends a request with side effects."""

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
        """Send a request and return its response within ``limit`` seconds.

        If ``write`` is given and the status is 200, the body is streamed to ``write``, and
        ``limit`` applies to each chunk.  An exception from ``write`` aborts the request.

        Raises Unreachable if no connection can be opened, and NoResponse if the response is late or
        incomplete.
        """
