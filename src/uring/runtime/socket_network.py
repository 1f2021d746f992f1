"""TCP by the standard library, for asyncio and for blocking programs."""

from __future__ import annotations

import socket
from abc import abstractmethod
from functools import partial
from typing import Any

from uring.runtime.base import Future
from uring.runtime.connector import Connector
from uring.runtime.endpoints import host_and_port
from uring.runtime.network import Receiver, Stream


class SocketNetwork(Connector):
    """A thread looks up the name and connects, because the lookup can block."""

    _first = 0
    """The address of each name to begin with."""

    @abstractmethod
    async def _attach(self, sock: socket.socket, receiver: Receiver) -> Stream:
        """Hand a connected socket over to the loop."""

    def rotate(self) -> None:
        self._first += 1

    async def _connect_tcp(self, endpoint: str, receiver: Receiver, timeout: float) -> Stream:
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
        return await self._attach(sock, receiver)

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
        return sock


def _connected(family: int, address: Any, timeout: float) -> socket.socket:
    sock = socket.socket(family)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
    except BaseException:
        sock.close()
        raise
    return sock
