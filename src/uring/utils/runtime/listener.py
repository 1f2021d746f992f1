"""Accepts TCP connections in any runtime."""

import socket
import sys
from collections.abc import Awaitable, Callable
from typing import Any

from uring.utils.runtime.base import Runtime
from uring.utils.runtime.monkey_patching import for_threads
from uring.utils.runtime.network import Acceptor, Receiver, Stream
from uring.utils.runtime.parent_sockets import close_in_children

PAUSE_SECONDS = 0.5
"""How long to stop accepting after an error, such as a lack of file descriptors."""


class SocketListener:
    """See :class:`uring.utils.runtime.network.Listener`."""

    def __init__(
        self,
        runtime: Runtime,
        family: int,
        address: Any,
        attach: Callable[[socket.socket, Receiver], Awaitable[Stream]],
        accept: Callable[[], Acceptor],
    ) -> None:
        self._runtime = runtime
        self._attach = attach
        self._accept = accept
        self._socket: socket.socket = for_threads(socket, "socket")(family)
        close_in_children(self._socket)
        try:
            if sys.platform != "win32":  # there, it would let two processes bind the same port
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._socket.bind(address)
            self._socket.listen(socket.SOMAXCONN)
            self._socket.setblocking(False)
        except BaseException:
            self._socket.close()
            raise
        self.port: int = self._socket.getsockname()[1]
        self._stop: Callable[[], object] = lambda: None
        self._resume()

    def close(self) -> None:
        self._stop()
        self._stop = lambda: None
        self._socket.close()

    def _resume(self) -> None:
        self._stop = self._runtime.add_reader(self._socket.fileno(), self._on_readable)

    def _on_readable(self) -> None:
        try:
            sock, _ = self._socket.accept()
        except BlockingIOError, ConnectionError:
            return
        except OSError as error:
            if self._socket.fileno() >= 0:
                self._runtime.log.warn("a connection cannot be accepted: {error}", error=error)
                self._stop()
                self._stop = self._runtime.call_later(PAUSE_SECONDS, self._resume).cancel
            return
        close_in_children(sock)
        self._runtime.spawn(self._serve(sock))

    async def _serve(self, sock: socket.socket) -> None:
        acceptor = self._accept()
        try:
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            stream = await self._attach(sock, acceptor)
        except OSError as error:  # the peer has already closed the connection
            sock.close()
            acceptor.connection_lost(error)
        else:
            acceptor.connection_made(stream)
