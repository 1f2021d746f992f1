"""Opens connections with a time-out, and with TLS if their endpoints ask for it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from functools import partial
from typing import TYPE_CHECKING

from uring.runtime.base import Future, Runtime, resolve
from uring.runtime.endpoints import SECURE, host_and_port
from uring.runtime.errors import WrongCertificate, standard_tls_failure, tls_failed, unreachable
from uring.runtime.network import Receiver, Stream

if TYPE_CHECKING:
    import ssl

    from uring.inputs.renewal import Renewable


class Connector(ABC):
    """A :class:`uring.runtime.network.Network`, for which each event loop provides plain TCP.

    The module ``ssl`` takes long to import, so only a secure connection imports it.
    """

    def __init__(
        self, runtime: Runtime, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        self._runtime, self._ca, self._certificate = runtime, ca, certificate
        self._contexts: Renewable[ssl.SSLContext] | None = None

    @abstractmethod
    async def _connect_tcp(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        """Open a connection without TLS.  Raises OSError, UnicodeError or Unreachable."""

    @abstractmethod
    def rotate(self) -> None: ...

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        connect = self._connect_tls if endpoint.startswith(SECURE) else self._connect_tcp
        try:
            return await self._runtime.timeout(timeout, connect(endpoint, receiver, timeout))
        except (OSError, UnicodeError) as error:  # UnicodeError: a name with an empty label
            failure = standard_tls_failure(endpoint, error)
            if isinstance(failure, WrongCertificate):
                failure = tls_failed(endpoint, "mismatch", await self._names(endpoint, timeout))
            raise failure or unreachable(endpoint, error) from error

    async def _connect_tls(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        from uring.runtime.certificates import renewable_context
        from uring.runtime.tls import TlsStream

        if self._contexts is None:  # reading the authorities of the system would block the loop
            load = partial(renewable_context, self._ca, self._certificate)
            self._contexts = await self._runtime.to_thread(load)
        handshake: Future[BaseException | None] = self._runtime.future()
        host, _ = host_and_port(endpoint)
        stream = TlsStream(self._contexts.current(), host, receiver, partial(resolve, handshake))
        stream.begin(await self._connect_tcp(endpoint, stream, timeout))
        try:
            if error := await handshake:
                raise error
        except BaseException:
            stream.abort()
            raise
        return stream

    async def _names(self, endpoint: str, timeout: float) -> list[str]:
        """Return the names in the certificate of a server."""
        from uring.runtime.certificates import names_at

        found: Future[list[str]] = self._runtime.future()
        self._runtime.start_thread(
            partial(names_at, host_and_port(endpoint), self._ca, self._certificate, timeout),
            lambda names, error: resolve(found, names or []),
        )
        return await found
