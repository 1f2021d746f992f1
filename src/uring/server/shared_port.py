"""Serves peers and HTTP clients on one port, telling them apart by their first bytes."""

from collections import Counter
from typing import Any

from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.protocols.policies import ProtocolWrapper
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.python.failure import Failure

from uring.errors import BadRequest, TlsRequired
from uring.raft_node.peers.hello import MAGIC
from uring.raft_node.peers.limits import PeerLimits
from uring.request_handlers.encoding.replies import last_response
from uring.server.file_descriptors import Reserve
from uring.utils.reactor.fair_share import FairShare

TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection."""


USE_TLS = last_response(TlsRequired("this port requires TLS: use https://"))
USE_HTTP = last_response(BadRequest("this port does not speak TLS: use http://"))


class ProtocolDetector(Protocol):
    """Buffers incoming data until the protocol is known, then hands the transport over to it."""

    transport: Any

    def __init__(self, factory: PeerOrHttpFactory, address: IAddress | None) -> None:
        self._factory = factory
        self._address = address
        self._received = b""
        self._is_queued = False
        """Whether this connection is paused until other clients leave the reactor time to
        serve it."""

    def connectionMade(self) -> None:
        factory = self._factory
        self._timeout = factory.clock.callLater(factory.limits.silence_seconds, self.time_out)
        if factory.reserve is None or factory.reserve.admit(self.transport):
            factory.add_undecided(self)

    def time_out(self) -> None:
        """Close a connection whose protocol is still unknown."""
        self._decided()
        self.transport.abortConnection()

    def dataReceived(self, data: bytes) -> None:
        self._received += data
        if self._is_queued:
            return
        if self._factory.peers is not None and self._received.startswith(MAGIC):
            protocol = self._factory.peers.buildProtocol(self._address)
            self._pass_on(protocol, self._received[len(MAGIC) :])
        elif self._factory.peers is None or not MAGIC.startswith(self._received):
            self._accept_client()

    def _accept_client(self) -> None:
        """Accept a client connection, or queue it if clients have used up their reactor time.

        Accepting a connection counts toward the clients' time budget for this reactor iteration,
        because a TLS handshake takes a millisecond.
        """
        self._decided()
        turns = self._factory.turns
        if not turns.enter():
            self._is_queued = True
            self.transport.pauseProducing()
            turns.later(self._continue, True)
            return
        try:
            factory = self._factory
            received = self._received
            if received.startswith(TLS_HANDSHAKE) == (factory.https is not None):
                self._pass_on(factory.client_protocol(self._address, self.transport), received)
            else:
                self.transport.write(USE_HTTP if factory.https is None else USE_TLS)
                self.transport.loseConnection()
        finally:
            turns.leave()

    def _continue(self) -> None:
        self._is_queued = False
        if self.connected:
            self.transport.resumeProducing()
            self._accept_client()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = 0
        self._decided()

    def _decided(self) -> None:
        self._factory.undecided.pop(self, None)
        if self._timeout.active():
            self._timeout.cancel()

    def _pass_on(self, protocol: Any, received: bytes) -> None:
        self._decided()
        transport = self.transport
        if protocol is None:
            transport.abortConnection()
            return
        if isinstance(transport, ProtocolWrapper):  # TLS
            transport.wrappedProtocol = protocol
        else:
            transport.protocol = protocol
        protocol.makeConnection(transport)
        if received:
            # For a peer connection, ``makeConnection`` may have started TLS.  The buffered data
            # must then go to the TLS layer instead of the protocol.
            receiver = transport.protocol if protocol.transport is transport else protocol
            receiver.dataReceived(received)


class HttpsFactory(TLSMemoryBIOFactory):
    def buildProtocol(self, addr: IAddress | None) -> Any:
        protocol = super().buildProtocol(addr)
        # The HTTP factory returns no protocol when the connection limit is reached.
        return None if protocol.wrappedProtocol is None else protocol

    def close_expired(self, now: float) -> None:
        """Disconnect the clients whose certificates have expired.  TLS checks them only once."""
        for protocol in list(self.protocols):
            if protocol.getHandle().has_client_expired(now):
                protocol.abortConnection()


class _WithoutAlpn(Factory):
    """Hides a site's ALPN support from Twisted, because our TLS context already sets up ALPN.

    Without this wrapper, Twisted before version 26 would modify the TLS context for every
    connection.  pyOpenSSL doesn't allow modifying a context that is in use.
    """

    def __init__(self, site: Any) -> None:
        self._site = site

    def buildProtocol(self, addr: IAddress | None) -> Any:
        return self._site.buildProtocol(addr)


class PeerOrHttpFactory(Factory):
    """Routes each connection to the ``peers`` factory or the ``http`` factory.

    If ``peers`` is None, the port doesn't accept other nodes.  If ``https`` (the TLS options) is
    given, clients must use TLS.  Clients that exceed the connection limits go to the ``overflow``
    factory, or are disconnected if there is none.
    """

    noisy = False

    def __init__(
        self,
        peers: Any,
        http: Any,
        clock: Any,
        https: Any = None,
        limits: PeerLimits | None = None,
        turns: FairShare | None = None,
        overflow: Any = None,
        reserve: Reserve | None = None,
    ) -> None:
        self.peers = peers
        self.http = http
        self.https = (
            None if https is None else HttpsFactory(https, False, _WithoutAlpn(http), clock=clock)
        )
        self._overflow = overflow
        if https is not None and overflow is not None:
            self._overflow = HttpsFactory(https, False, overflow, clock=clock)
        self.clock = clock
        self.reserve = reserve
        self.limits = limits or PeerLimits()
        self.turns = turns or FairShare(clock)
        self.undecided: dict[ProtocolDetector, None] = {}
        """The connections whose protocol isn't known yet, oldest first."""
        self._clients: Counter[str] = Counter()
        """The number of open client connections per IP address."""

    def add_undecided(self, connection: ProtocolDetector) -> None:
        """Track a connection of unknown protocol.  If there are too many, close the oldest."""
        self.undecided[connection] = None
        if len(self.undecided) > self.limits.undecided:
            next(iter(self.undecided)).time_out()

    def client_protocol(self, address: IAddress | None, transport: Any) -> Any:
        """Return the protocol for a client's connection, or None to close it."""
        protocol = None
        if self._count_client(address, transport):
            protocol = (self.https or self.http).buildProtocol(address)
        if protocol is None and self._overflow is not None:
            protocol = self._overflow.buildProtocol(address)
        return protocol

    def _count_client(self, address: IAddress | None, transport: Any) -> bool:
        """Count a new connection against the per-address limit until the connection closes.

        Return False if the client's address is already at the limit.
        """
        host = getattr(address, "host", None)
        if host is None:  # a Unix socket
            return True
        if self._clients[host] >= self.limits.clients_per_address:
            return False
        self._clients[host] += 1
        # Hook into the transport to detect the close, because the protocol may be replaced during
        # the connection's lifetime.
        connection_lost = transport.connectionLost

        def lost(reason: Any) -> None:
            # Break the reference cycle, so that the transport is freed without waiting for the
            # garbage collector.
            del transport.connectionLost
            self._clients[host] -= 1
            if not self._clients[host]:
                del self._clients[host]
            connection_lost(reason)

        transport.connectionLost = lost
        return True

    def buildProtocol(self, addr: IAddress | None) -> ProtocolDetector:
        return ProtocolDetector(self, addr)

    def doStart(self) -> None:
        self.http.doStart()
        super().doStart()

    def doStop(self) -> None:
        super().doStop()
        self.http.doStop()
