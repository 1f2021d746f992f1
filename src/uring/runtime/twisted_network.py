"""TCP in Twisted's reactor."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, TypeVar

from attrs import define
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import HostnameEndpoint
from twisted.internet.interfaces import IHostnameResolver, IReactorPluggableNameResolver
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from uring.runtime.base import Runtime
from uring.runtime.connector import Connector
from uring.runtime.endpoints import host_and_port
from uring.runtime.errors import unreachable
from uring.runtime.network import Receiver, Stream

T = TypeVar("T")


class TwistedNetwork(Connector):
    def __init__(
        self, runtime: Runtime, reactor: Any, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        super().__init__(runtime, ca, certificate)
        self._addresses = _AddressRotation(reactor)

    def rotate(self) -> None:
        self._addresses.first += 1

    async def _connect_tcp(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        factory = Factory.forProtocol(lambda: _Stream(receiver))
        factory.noisy = False
        try:
            target = HostnameEndpoint(self._addresses, *host_and_port(endpoint), timeout=timeout)
            stream: Any = await cancellable(target.connect(factory))
        except CancelledError:
            raise
        except Exception as error:
            raise unreachable(endpoint, error) from error
        return stream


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


def cancellable(inner: Deferred[T]) -> Deferred[T]:
    """Return a Deferred that fires as ``inner`` does, and fails with CancelledError if cancelled.

    Twisted reports a cancelled name resolution as DNSLookupError, a cancelled connection as
    ConnectingCancelledError, and a cancelled request as ResponseFailed.  The client would take them
    for failures of the network, and try again although nobody waits for the result.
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


@implementer(IReactorPluggableNameResolver, IHostnameResolver)
@define(slots=False)
class _AddressRotation:
    """A reactor whose connections can begin with another address of a name.

    Twisted tries the next address only if it cannot connect to the first one, but a node that
    accepts connections may still be unable to serve.
    """

    _reactor: Any
    first: int = 0
    """The address of each name to begin with."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    nameResolver = property(lambda self: self)

    def resolveHostName(self, resolutionReceiver: Any, *args: Any, **options: Any) -> Any:
        addresses: list[Any] = []

        def complete() -> None:
            first = self.first % len(addresses) if addresses else 0
            for address in addresses[first:] + addresses[:first]:
                resolutionReceiver.addressResolved(address)
            resolutionReceiver.resolutionComplete()

        receiver = SimpleNamespace(
            resolutionBegan=resolutionReceiver.resolutionBegan,
            addressResolved=addresses.append,
            resolutionComplete=complete,
        )
        return self._reactor.nameResolver.resolveHostName(receiver, *args, **options)
