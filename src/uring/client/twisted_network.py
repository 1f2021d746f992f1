"""Connections in Twisted's reactor, and requests by treq."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import CancelledError
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from uring.client.errors import unreachable
from uring.client.network import Receiver, Stream
from uring.client.reactor import AddressRotation, cancellable
from uring.client.tls import TlsTrust, tls_failure
from uring.client.transport import Answer, Request

if TYPE_CHECKING:
    from uring.client.http import TreqClient


class _Stream(Protocol):
    transport: Any

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self.dataReceived = receiver.data_received  # type: ignore[method-assign,assignment]

    def connectionMade(self) -> None:
        if hasattr(self.transport.getPeer(), "port"):  # not a Unix socket
            self.transport.setTcpNoDelay(True)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._receiver.connection_lost(reason.value)

    def write(self, data: bytes) -> None:
        self.transport.write(data)

    def close(self) -> None:
        self.transport.loseConnection()

    def abort(self) -> None:
        self.transport.abortConnection()


class TwistedNetwork:
    """See :class:`uring.client.network.Network`."""

    def __init__(self, reactor: Any, ca: str | None, http: Any, unix_socket: str | None) -> None:
        self.has_streams = http is None
        self._addresses = AddressRotation(reactor, unix_socket=unix_socket)
        self._reactor, self._ca, self._replacement = reactor, ca, http
        self._treq: TreqClient | None = None

    @cached_property
    def _trust(self) -> TlsTrust:
        return TlsTrust(self._ca)

    @property
    def _http(self) -> TreqClient:
        if self._treq is None:
            from uring.client.http import TreqClient  # importing treq takes long

            self._treq = TreqClient(self._reactor, self._addresses, self._trust, self._replacement)
        return self._treq

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        factory = Factory.forProtocol(lambda: _Stream(receiver))
        factory.noisy = False
        try:
            opening = self._trust.endpoint(self._addresses, endpoint, timeout).connect(factory)
            stream: Any = await cancellable(opening)
        except CancelledError:
            raise
        except Exception as error:
            raise tls_failure(endpoint, error) or unreachable(endpoint, error) from error
        return stream

    def tls_failure(self, endpoint: str, error: BaseException | None) -> Exception | None:
        return None if error is None else tls_failure(endpoint, error)

    async def send(
        self, request: Request, headers: Mapping[str, str], endpoint: str, limit: float
    ) -> Answer:
        return await self._http.send(request, headers, endpoint, limit)

    async def fetch(
        self,
        path: str,
        headers: Mapping[str, str],
        endpoint: str,
        limit: float,
        write: Callable[[bytes], object],
    ) -> None:
        await self._http.fetch(path, headers, endpoint, limit, write)

    def rotate(self) -> None:
        self._addresses.first += 1
        if self._treq is not None:
            self._treq.pool.closeCachedConnections()

    async def close(self) -> None:
        if self._treq is not None:
            await self._treq.pool.closeCachedConnections()
