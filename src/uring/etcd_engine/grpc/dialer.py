"""Opens connections to members, with TLS if their endpoints say so.

TLS runs in memory, on top of a plain connection.  So it is the same in all event loops: gRPC needs
ALPN, and the module ``ssl`` sends all certificates of a chain.
"""

from __future__ import annotations

import ssl
from typing import Protocol

from uring.client.authorities import renewable_context
from uring.client.endpoints import SECURE, host_and_port
from uring.client.network import Receiver, Stream

_READ_BYTES = 1 << 16


class PlainNetwork(Protocol):
    """The part of :class:`uring.client.network.Network` that opens connections."""

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream: ...
    def rotate(self) -> None: ...


class Dialer:
    """Each connection has the newest files.  Raises ValueError if they cannot be used now."""

    def __init__(
        self, network: PlainNetwork, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        self.network = network
        self._contexts = renewable_context(ca, certificate) if ca or certificate else None

    async def connect(
        self, endpoint: str, receiver: Receiver, timeout: float, protocol: str
    ) -> Stream:
        """Open a connection for a protocol of ALPN.  Raises Unreachable.

        If the handshake fails, ``receiver`` loses the connection with an SSLError.
        """
        if not endpoint.startswith(SECURE):
            return await self.network.connect(endpoint, receiver, timeout)
        secure = _TlsStream(self._newest_context(protocol), host_and_port(endpoint)[0], receiver)
        secure.begin(await self.network.connect(endpoint.removeprefix(SECURE), secure, timeout))
        return secure

    def _newest_context(self, protocol: str) -> ssl.SSLContext:
        if self._contexts is None:  # the authorities of the system take long to read
            self._contexts = renewable_context(None, None)
        context = self._contexts.current()
        context.set_alpn_protocols([protocol])
        return context


class _TlsStream:
    """A Stream for the protocol above it, and the Receiver of the plain connection."""

    _plain: Stream

    def __init__(self, context: ssl.SSLContext, host: str, receiver: Receiver) -> None:
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self._receiver = receiver
        self._early: list[bytes] | None = []
        """The data that was written during the handshake; None after it."""
        self._error: ssl.SSLError | None = None
        self._has_begun = False

    def begin(self, plain: Stream) -> None:
        self._plain, self._has_begun = plain, True
        self.data_received(b"")

    def write(self, data: bytes) -> None:
        if self._early is not None:
            self._early.append(data)
        elif self._error is None:
            self._tls.write(data)
            self._plain.write(self._outgoing.read())

    def abort(self) -> None:
        self._plain.abort()

    close = abort

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        if not self._has_begun or self._error is not None:
            return
        pieces = []
        try:
            if self._early is not None:
                self._tls.do_handshake()
                early, self._early = self._early, None
                self.write(b"".join(early))
            while self._incoming.pending and (piece := self._tls.read(_READ_BYTES)):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self._error = error
        if self._outgoing.pending:
            self._plain.write(self._outgoing.read())
        if pieces:
            self._receiver.data_received(b"".join(pieces))
        if self._error is not None:
            self.abort()

    def connection_lost(self, error: BaseException | None) -> None:
        self._receiver.connection_lost(self._error or error)
