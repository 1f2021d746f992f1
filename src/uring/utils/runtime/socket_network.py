"""TCP connections based on standard library sockets, for the asyncio and blocking runtimes."""

import socket
from collections.abc import Callable
from functools import partial
from typing import Any

from uring.utils.runtime.base import Future
from uring.utils.runtime.connector import Address, Connector
from uring.utils.runtime.monkey_patching import for_threads
from uring.utils.runtime.network import Receiver, Stream


class SocketNetwork(Connector):
    """A Connector that resolves names and connects in threads.

    If the caller is cancelled, the thread keeps running and its result is discarded.
    """

    async def _look_up(self, host: str, port: int) -> list[Address]:
        getaddrinfo = for_threads(socket, "getaddrinfo")
        look_up = partial(getaddrinfo, host.encode(), port, type=socket.SOCK_STREAM)
        return [(each[0], each[4]) for each in await self._in_thread(look_up, list.clear)]

    async def _connect_tcp(self, address: Address, receiver: Receiver, timeout: float) -> Stream:
        sock = await self._in_thread(
            partial(_connected, *address, timeout), lambda each: each.close()
        )
        self._note_connection(sock)
        return await self._attach(sock, receiver)

    async def _in_thread[T](self, function: Callable[[], T], discard: Callable[[T], object]) -> T:
        """Call ``function`` in a thread, and return its result.

        If the caller is cancelled, the thread keeps running, and ``discard`` cleans up the result.
        """
        returned: Future[T] = self._runtime.future()
        results: list[T] = []

        def ended(result: Any, error: BaseException | None) -> None:
            if returned.done():
                if error is None:
                    discard(result)
            elif error is not None:
                returned.set_exception(error)
            else:
                results.append(result)
                returned.set_result(result)

        self._runtime.start_thread(function, ended)
        try:
            return await returned
        except BaseException:
            for each in results:
                discard(each)
            raise


def _connected(family: int, address: Any, timeout: float) -> socket.socket:
    sock: socket.socket = for_threads(socket, "socket")(family)
    try:
        sock.settimeout(timeout)
        sock.connect(address)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except BaseException:
        sock.close()
        raise
    return sock
