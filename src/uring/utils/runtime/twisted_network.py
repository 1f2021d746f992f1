"""TCP connections for the Twisted runtime."""

import socket
from types import SimpleNamespace
from typing import Any

from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import TCP4ClientEndpoint
from twisted.internet.error import ConnectError
from twisted.internet.error import ConnectionRefusedError as RefusedByTwisted
from twisted.internet.error import TimeoutError as TimeoutByTwisted
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from uring.utils.runtime.base import Future, Runtime, resolve
from uring.utils.runtime.connector import Address, Connector
from uring.utils.runtime.network import Receiver, Stream


class TwistedNetwork(Connector):
    def __init__(
        self, runtime: Runtime, reactor: Any, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        super().__init__(runtime, ca, certificate)
        self._reactor = reactor

    async def _look_up(self, host: str, port: int) -> list[Address]:
        """Return the addresses of ``host``.

        If ``host`` is already an IP address, skip the resolver, because hanging lookups may be
        blocking its thread pool.
        """
        hosts = [host] if isIPAddress(host) or isIPv6Address(host) else await self._resolve(host)
        if not hosts:
            raise socket.gaierror(host)
        return [
            (socket.AF_INET6 if ":" in each else socket.AF_INET, (each, port)) for each in hosts
        ]

    async def _resolve(self, name: str) -> list[str]:
        # Raise UnicodeError early if the name is invalid.  Given such a name, Twisted's resolver
        # would never return a result.
        name.encode("idna")
        hosts: list[str] = []
        complete: Future[list[str]] = self._runtime.future()
        receiver = SimpleNamespace(
            resolutionBegan=lambda resolution: None,
            addressResolved=lambda address: hosts.append(address.host),
            resolutionComplete=lambda: resolve(complete, hosts),
        )
        self._reactor.nameResolver.resolveHostName(receiver, name, 0)
        return await complete

    async def _connect_tcp(self, address: Address, receiver: Receiver, timeout: float) -> Stream:
        factory = Factory.forProtocol(lambda: _Stream(receiver))
        factory.noisy = False
        # Despite its name, TCP4ClientEndpoint also connects to IPv6 addresses.
        target = TCP4ClientEndpoint(self._reactor, address[1][0], address[1][1], timeout)
        try:
            stream: Any = await cancellable(target.connect(factory))
        except RefusedByTwisted as error:
            raise ConnectionRefusedError from error
        except TimeoutByTwisted as error:
            raise TimeoutError from error
        except ConnectError as error:
            raise OSError(error.osError, str(error)) from error
        self._note_transport(stream)
        return stream

    async def _attach(self, sock: socket.socket, receiver: Receiver) -> Stream:
        stream = _Stream(receiver)
        factory = Factory.forProtocol(lambda: stream)
        factory.noisy = False
        with sock:  # the reactor duplicates the descriptor
            self._reactor.adoptStreamConnection(sock.fileno(), sock.family, factory)
        self._note_transport(stream)
        return stream

    def _note_transport(self, stream: _Stream) -> None:
        if self._has_listener and stream.transport.connected:
            self._note_connection(stream.transport.getHandle())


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


def cancellable[T](inner: Deferred[T]) -> Deferred[T]:
    """Wrap ``inner`` in a Deferred that always fails with CancelledError when it is cancelled.

    Twisted reports a cancelled name resolution as DNSLookupError, a cancelled connection as
    ConnectingCancelledError, and a cancelled request as ResponseFailed.  The client would mistake
    these for network failures, and retry although nobody is waiting for the result.
    """

    def cancel(outer: Deferred[T]) -> None:
        outer.errback(CancelledError())
        inner.cancel()

    def fired(result: Any) -> None:
        if not outer.called:
            outer.callback(result)

    outer: Deferred[T] = Deferred(cancel)
    inner.addBoth(fired)
    return outer
