"""Connections and HTTP, which each runtime implements."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Protocol

from uring.client.errors import unreachable

if TYPE_CHECKING:
    from uring.client.transport import Answer, Request


class Stream(Protocol):
    """A connection.  The methods are those of asyncio's transports."""

    def write(self, data: bytes, /) -> None: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...


class Receiver(Protocol):
    """Gets what arrives on a connection."""

    def data_received(self, data: bytes, /) -> None: ...
    def connection_lost(self, error: BaseException | None, /) -> None: ...


class Http(Protocol):
    """Sends requests of the REST API over persistent connections."""

    async def send(
        self, request: Request, headers: Mapping[str, str], endpoint: str, limit: float
    ) -> Answer:
        """Send a request with further headers; see ``Transport._send``."""

    async def fetch(
        self,
        path: str,
        headers: Mapping[str, str],
        endpoint: str,
        limit: float,
        write: Callable[[bytes], object],
    ) -> None:
        """Pass the body at ``path`` to ``write`` in pieces, however large it is.

        Raises Unavailable if the body is incomplete, or if no piece comes for ``limit`` seconds,
        and what ``write`` raises.
        """

    def close_idle(self) -> object:
        """Begin to close the connections that were kept for the next request."""

    async def close(self) -> None:
        """Close these connections, and wait for their end."""


class Network(ABC):
    """The way to the nodes."""

    has_streams = True
    """False if a test has replaced the HTTP client, so that calls must not open connections."""
    websocket: Callable[..., Any] | None = None
    """Makes what takes the place of a WebSocket, if the client has an engine of its own."""
    _http: Http | None = None

    @abstractmethod
    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        """Open a connection, with TLS for https://.  Raises Unreachable."""

    @abstractmethod
    def tls_failure(self, endpoint: str, error: BaseException | None) -> Exception | None:
        """Return TlsFailed if a connection was lost because of its TLS handshake."""

    def no_answer(self, endpoint: str) -> Exception:
        """Return Unreachable for a call whose time is over before its connection is open."""
        return unreachable(endpoint, TimeoutError())

    @abstractmethod
    def _open_http(self) -> Http:
        """Import and create the HTTP client, which most programs never need."""

    @property
    def http(self) -> Http:
        if self._http is None:
            self._http = self._open_http()
        return self._http

    def rotate(self) -> None:
        """Let new connections begin with the next address of each name."""
        if self._http is not None:
            self._http.close_idle()

    async def close(self) -> None:
        """Close the connections that were kept for the next request."""
        if self._http is not None:
            await self._http.close()
