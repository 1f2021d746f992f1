"""Opens connections with a timeout, using TLS for https:// endpoints."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NamedTuple

from uring.utils.runtime.base import Future, Runtime, resolve
from uring.utils.runtime.endpoints import SECURE, host_and_port
from uring.utils.runtime.errors import (
    WrongCertificate,
    standard_tls_failure,
    tls_failed,
    unreachable,
)
from uring.utils.runtime.happy_eyeballs import race
from uring.utils.runtime.network import Acceptor, Listener, Receiver, Route, Stream
from uring.utils.runtime.parent_sockets import close_in_children

if TYPE_CHECKING:
    import socket
    import ssl

    from uring.utils.inputs.certificate_renewal import Renewable

type Address = tuple[int, Any]
"""A socket's address family, and the address to connect to."""


class Connector(ABC):
    """Implements :class:`uring.utils.runtime.network.Network`; subclasses provide DNS and TCP.

    The ``ssl`` module is slow to import, so it is imported only for the first TLS connection.
    """

    def __init__(
        self, runtime: Runtime, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        self._runtime = runtime
        self._ca = ca
        self._certificate = certificate
        self._contexts: Renewable[ssl.SSLContext] | None = None
        self._loaded_ca = ca
        self._first = 0
        """The index of the address to try first when a host name resolves to several."""
        self._has_listener = False

    @abstractmethod
    async def _look_up(self, host: str, port: int) -> list[Address]:
        """Return a host's addresses.  Raises OSError or UnicodeError if the lookup fails."""

    @abstractmethod
    async def _connect_tcp(self, address: Address, receiver: Receiver, timeout: float) -> Stream:
        """Open a connection without TLS.  Raises OSError if the connection fails."""

    @abstractmethod
    async def _attach(self, sock: socket.socket, receiver: Receiver) -> Stream:
        """Hand a connected socket over to the loop."""

    async def listen(self, host: str, port: int, accept: Callable[[], Acceptor]) -> Listener:
        from uring.utils.runtime.listener import SocketListener

        # Prefer IPv4, through which a name such as "localhost" is reachable for every client.
        family, address = min(await self._look_up(host, port), key=lambda each: each[0])
        self._has_listener = True
        return SocketListener(self._runtime, family, address, self._attach, accept)

    def _note_connection(self, sock: socket.socket) -> None:
        """Keep the connections between peers out of forked children, so that a peer sees an exit.

        A client that does not listen is left alone, because it may be about to daemonize.
        """
        if self._has_listener:
            close_in_children(sock)

    def trust(self, ca: str | None) -> None:
        self._ca = ca

    def rotate(self) -> None:
        self._first += 1

    async def routes(self, endpoint: str, timeout: float) -> list[Route]:
        try:
            found = await self._runtime.timeout(timeout, self._look_up(*host_and_port(endpoint)))
        except (OSError, UnicodeError) as error:  # UnicodeError is for names like "a..b"
            raise unreachable(endpoint, error) from error
        ca = self._ca
        if endpoint.startswith(SECURE) and (self._contexts is None or ca != self._loaded_ca):
            from uring.utils.runtime.tls_contexts import renewable_context

            # Use a thread, because loading the system's CA certificates would block the event loop.
            load = partial(renewable_context, ca, self._certificate)
            self._contexts = await self._runtime.to_thread(load)
            self._loaded_ca = ca
        addresses = _interleaved(found)
        first = self._first % len(addresses)
        return [_Route(self, each) for each in addresses[first:] + addresses[:first]]

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        deadline = self._runtime.seconds() + timeout
        routes = await self.routes(endpoint, timeout)
        timeout = max(0.0, deadline - self._runtime.seconds())
        if len(routes) == 1:
            return await routes[0].connect(endpoint, receiver, timeout)

        async def attempt(route: Route) -> tuple[Stream, _Gate]:
            gate = _Gate()
            return await route.connect(endpoint, gate, timeout), gate

        attempts = [partial(attempt, each) for each in routes]
        stream, gate = await race(self._runtime, attempts, discard=lambda late: late[0].abort())
        self._runtime.call_soon(partial(gate.open, receiver))
        return stream

    async def _connect_at(
        self, address: Address, endpoint: str, receiver: Receiver, timeout: float
    ) -> Stream:
        if endpoint.startswith(SECURE):
            connecting = self._connect_tls(address, endpoint, receiver, timeout)
        else:
            connecting = self._connect_tcp(address, receiver, timeout)
        try:
            return await self._runtime.timeout(timeout, connecting)
        except OSError as error:
            failure = standard_tls_failure(endpoint, error)
            if isinstance(failure, WrongCertificate):
                failure = tls_failed(endpoint, "mismatch", await self._names(endpoint, timeout))
            raise failure or unreachable(endpoint, error) from error

    async def _connect_tls(
        self, address: Address, endpoint: str, receiver: Receiver, timeout: float
    ) -> Stream:
        from uring.utils.runtime.tls_stream import TlsStream

        assert self._contexts is not None
        handshake: Future[BaseException | None] = self._runtime.future()
        host, _ = host_and_port(endpoint)
        stream = TlsStream(self._contexts.current(), host, receiver, partial(resolve, handshake))
        stream.begin(await self._connect_tcp(address, stream, timeout))
        try:
            if error := await handshake:
                raise error
        except BaseException:
            stream.abort()
            raise
        return stream

    async def _names(self, endpoint: str, timeout: float) -> list[str]:
        """Return the host names in the server's certificate, for use in an error message."""
        from uring.utils.runtime.tls_contexts import names_at

        found: Future[list[str]] = self._runtime.future()
        self._runtime.start_thread(
            partial(names_at, host_and_port(endpoint), self._ca, self._certificate, timeout),
            lambda names, error: resolve(found, names or []),
        )
        return await found


class _Route(NamedTuple):
    connector: Connector
    address: Address

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        return await self.connector._connect_at(self.address, endpoint, receiver, timeout)


class _Gate:
    """A Receiver that buffers a connection's events until :meth:`open` is called.

    Several addresses are tried in parallel, and only the winning connection may deliver its events.
    """

    def __init__(self) -> None:
        self._receiver: Receiver | None = None
        self._early: list[Callable[[], None]] = []

    def open(self, receiver: Receiver) -> None:
        self._receiver = receiver
        while self._early:
            self._early.pop(0)()

    def data_received(self, data: bytes) -> None:
        if self._receiver is None:
            self._early.append(partial(self.data_received, data))
        else:
            self._receiver.data_received(data)

    def connection_lost(self, error: BaseException | None) -> None:
        if self._receiver is None:
            self._early.append(partial(self.connection_lost, error))
        else:
            self._receiver.connection_lost(error)


def _interleaved(addresses: list[Address]) -> list[Address]:
    """Alternate IPv6 and IPv4 addresses, in case one family is broken (RFC 8305, section 4)."""
    families: dict[int, list[Address]] = {}
    for address in dict.fromkeys(addresses):
        families.setdefault(address[0], []).append(address)
    return [each for turn in zip_longest(*families.values()) for each in turn if each]
