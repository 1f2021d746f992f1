"""The listening port for etcd clients."""

from contextlib import suppress
from functools import partial
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IAddress
from twisted.protocols.policies import ProtocolWrapper

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.http2_frames import PREFACE
from uring.errors import UringError
from uring.server.api.etcd.cluster import publish
from uring.server.api.etcd.grpc import GrpcCall, GrpcClient
from uring.server.api.etcd.http2 import Http2Protocol
from uring.server.api.etcd.json_api import JsonRequest
from uring.server.api.http.connection import UringChannel
from uring.server.api.site import SiteFactory, UringSite


class EtcdChannel(UringChannel):
    """An etcd client's connection.  If it speaks HTTP/2, :class:`Http2Protocol` takes over."""

    requestFactory = JsonRequest
    progress_seconds: float
    _first = b""
    """The bytes received so far, buffered until they identify the HTTP version."""
    _is_http1 = False

    def dataReceived(self, data: bytes) -> None:
        if self._is_http1:
            super().dataReceived(data)
            return
        self._first += data
        if self._first.startswith(PREFACE[:4]):
            address = getattr(self.getPeer(), "host", "")
            client = GrpcClient(self.authenticators, address, self.transport, self.progress_seconds)
            self._pass_on(Http2Protocol(self.site, partial(GrpcCall, client)))
        elif not PREFACE.startswith(self._first):
            self._is_http1 = True
            super().dataReceived(self._first)

    def _pass_on(self, protocol: Http2Protocol) -> None:
        transport: Any = self.transport
        transport.unregisterProducer()  # The new protocol registers itself as the producer.
        if isinstance(transport, ProtocolWrapper):  # TLS
            transport.wrappedProtocol = protocol
        else:
            transport.protocol = protocol
        self.taken_over()
        protocol.makeConnection(transport)
        protocol.dataReceived(self._first)

    def _serve_plain(self, data: bytes) -> bytes:
        return data  # Skip the fast parser, which only serves the REST API.


class EtcdFactory(SiteFactory):
    channel = EtcdChannel

    def __init__(self, site: UringSite, progress_seconds: float) -> None:
        super().__init__(site)
        self.progress_seconds = progress_seconds

    def buildProtocol(self, addr: IAddress | None) -> Any:
        if channel := super().buildProtocol(addr):
            channel.progress_seconds = self.progress_seconds
        return channel


@define(eq=False)
class Publication:
    """Publishes this node's client URL in the keyspace as soon as there is a leader.

    It publishes the URL again if the node is removed from the cluster and added back.
    """

    engine: Engine
    node_id: int
    url: str
    _publishing: Deferred[None] | None = field(default=None, init=False)

    def start(self) -> None:
        self._publishing = Deferred.fromCoroutine(self._publish())
        self._publishing.addErrback(lambda failure: failure.trap(CancelledError))

    async def _publish(self) -> None:
        published = None
        while True:
            with suppress(UringError):
                joined = self.engine.joins().get(self.node_id, 0)
                if joined != published:
                    await publish(self.engine, self.node_id, self.url)
                    published = joined
            await self.engine.access.next_update()

    def stop(self) -> None:
        if self._publishing is not None:
            self._publishing.cancel()
