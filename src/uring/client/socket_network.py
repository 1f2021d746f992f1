"""Connections by the standard library, for asyncio and for blocking programs."""

from __future__ import annotations

import socket
from abc import abstractmethod
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from uring.client.endpoints import SECURE, host_and_port
from uring.client.errors import WrongCertificate, standard_tls_failure, tls_failed, unreachable
from uring.client.network import Http, Network, Receiver, Stream
from uring.client.runtime.base import Future, Runtime

if TYPE_CHECKING:
    import ssl

    from uring.inputs.renewal import Renewable


class SocketNetwork(Network):
    """A thread looks up the name and connects, because the former can block."""

    def __init__(
        self,
        runtime: Runtime,
        ca: str | None,
        certificate: tuple[str, str] | None = None,
    ) -> None:
        self._certificate = certificate
        self._runtime, self._ca = runtime, ca
        self._first = 0
        """The address of each name to begin with."""

    @abstractmethod
    async def _attach(
        self, sock: socket.socket, context: ssl.SSLContext | None, host: str, receiver: Receiver
    ) -> Stream:
        """Hand a connected socket over to the loop."""

    def _secure(self, sock: socket.socket, context: ssl.SSLContext, host: str) -> socket.socket:
        """Do the TLS handshake in the thread, if the loop cannot do it."""
        return sock

    @cached_property
    def _contexts(self) -> Renewable[ssl.SSLContext]:
        from uring.client.authorities import renewable_context

        return renewable_context(self._ca, self._certificate)

    @property
    def _context(self) -> ssl.SSLContext:
        return self._contexts.current()

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        try:
            return await self._runtime.timeout(timeout, self._connect(endpoint, receiver, timeout))
        except (OSError, UnicodeError) as error:  # UnicodeError: a name with an empty label
            failure = self.tls_failure(endpoint, error)
            if isinstance(failure, WrongCertificate):
                failure = tls_failed(endpoint, "mismatch", await self._names(endpoint, timeout))
            raise failure or unreachable(endpoint, error) from error

    async def _names(self, endpoint: str, timeout: float) -> list[str]:
        """Return the names in the certificate of a node."""
        from uring.client.authorities import names_at

        found: Future[list[str]] = self._runtime.future()
        self._runtime.start_thread(
            partial(names_at, host_and_port(endpoint), self._ca, self._certificate, timeout),
            lambda names, error: None if found.done() else found.set_result(names or []),
        )
        return await found

    def tls_failure(self, endpoint: str, error: BaseException | None) -> Exception | None:
        return standard_tls_failure(endpoint, error)

    async def _connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
        opened: Future[socket.socket] = self._runtime.future()
        sockets: list[socket.socket] = []

        def ended(sock: Any, error: BaseException | None) -> None:
            if opened.done():
                if error is None:
                    sock.close()
            elif error is not None:
                opened.set_exception(error)
            else:
                sockets.append(sock)
                opened.set_result(sock)

        self._runtime.start_thread(partial(self._open, endpoint, timeout), ended)
        try:
            sock = await opened
        except BaseException:
            for each in sockets:
                each.close()
            raise
        context = self._context if endpoint.startswith(SECURE) else None
        return await self._attach(sock, context, host_and_port(endpoint)[0], receiver)

    def _open(self, endpoint: str, timeout: float) -> socket.socket:
        """Return a connected socket.  Raises OSError."""
        host, port = host_and_port(endpoint)
        found = socket.getaddrinfo(host.encode(), port, type=socket.SOCK_STREAM)
        first = self._first % len(found)
        *others, last = [(each[0], each[4]) for each in found[first:] + found[:first]]
        for family, address in others:
            try:
                sock = _connected(family, address, timeout / len(found))
                break
            except OSError:
                continue
        else:
            sock = _connected(*last, timeout)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.settimeout(timeout)
        return self._secure(sock, self._context, host) if endpoint.startswith(SECURE) else sock

    def _open_http(self) -> Http:
        from uring.client.http_pool import HttpPool

        return HttpPool(self._runtime, self)

    def rotate(self) -> None:
        self._first += 1
        super().rotate()


def _connected(family: int, address: Any, timeout: float) -> socket.socket:
    sock = socket.socket(family)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
    except BaseException:
        sock.close()
        raise
    return sock
