"""Connections in Twisted's reactor, and requests by treq."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from twisted.internet.defer import CancelledError
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from uring.client.errors import unreachable
from uring.client.network import Http, Network, Receiver, Stream
from uring.client.reactor import AddressRotation, cancellable
from uring.client.tls import TlsTrust, tls_failure


class _Stream(Protocol):
    transport: Any

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self.dataReceived = receiver.data_received  # type: ignore[method-assign,assignment]

    def connectionMade(self) -> None:
        self.transport.setTcpNoDelay(True)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._receiver.connection_lost(reason.value)

    def write(self, data: bytes) -> None:
        self.transport.write(data)

    def close(self) -> None:
        self.transport.loseConnection()

    def abort(self) -> None:
        self.transport.abortConnection()


class TwistedNetwork(Network):
    def __init__(
        self,
        reactor: Any,
        ca: str | None,
        http: Any,
        certificate: tuple[str, str] | None = None,
    ) -> None:
        self._certificate = certificate
        self.has_streams = http is None
        self._addresses = AddressRotation(reactor)
        self._reactor, self._ca, self._replacement = reactor, ca, http

    @cached_property
    def _trust(self) -> TlsTrust:
        return TlsTrust(self._ca, self._certificate)

    def _open_http(self) -> Http:
        from uring.client.http import TreqClient

        return TreqClient(self._reactor, self._addresses, self._trust, self._replacement)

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

    def rotate(self) -> None:
        self._addresses.first += 1
        super().rotate()
