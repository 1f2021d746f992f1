"""Opens connections to members, with TLS and ALPN if their endpoints ask for TLS."""

from __future__ import annotations

import ssl

from uring.runtime.endpoints import SECURE, host_and_port
from uring.runtime.network import Network, Receiver, Stream
from uring.runtime.tls_contexts import renewable_context
from uring.runtime.tls_stream import TlsStream


class Dialer:
    """Each connection has the newest files.  Raises ValueError if they cannot be used now."""

    def __init__(
        self, network: Network, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        self.network = network
        self._contexts = renewable_context(ca, certificate) if ca or certificate else None

    async def connect(
        self, endpoint: str, receiver: Receiver, timeout: float, protocol: str = "http/1.1"
    ) -> Stream:
        """Open a connection for a protocol of ALPN.  Raises Unreachable.

        If the handshake fails, ``receiver`` loses the connection with an SSLError.
        """
        if not endpoint.startswith(SECURE):
            return await self.network.connect(endpoint, receiver, timeout)
        secure = TlsStream(self._newest_context(protocol), host_and_port(endpoint)[0], receiver)
        secure.begin(await self.network.connect(endpoint.removeprefix(SECURE), secure, timeout))
        return secure

    def _newest_context(self, protocol: str) -> ssl.SSLContext:
        if self._contexts is None:  # the authorities of the system take long to read
            self._contexts = renewable_context(None, None)
        context = self._contexts.current()
        context.set_alpn_protocols([protocol])
        return context
