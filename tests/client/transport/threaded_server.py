"""An HTTP server in a thread, whose answers come from the test."""

import contextlib
import re
import socket
import ssl
import threading
from collections.abc import Callable

from tests.support.waiting import WAIT_SECONDS

Answer = Callable[[bytes], bytes]
"""Returns the bytes to send for a request."""


def received(connection: socket.socket) -> bytes:
    """Return a whole request, whose body may come later than its headers; nothing at the end."""
    data = b""
    while (chunk := connection.recv(65536)) and (data := data + chunk):
        head, end, body = data.partition(b"\r\n\r\n")
        length = re.search(rb"Content-Length: (\d+)", head)
        if end and len(body) == (int(length[1]) if length else 0):
            break
    return data


class Server:
    """Accepts connections in a thread, and keeps a connection if the answer is a whole one."""

    def __init__(self, answer: Answer, tls: ssl.SSLContext | None = None) -> None:
        self.requests: list[bytes] = []
        self.connections = 0
        self._answer, self._tls = answer, tls
        self._connection: socket.socket | None = None
        self._port = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._port.getsockname()[1]}"
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self._port.accept()
            except OSError:
                return
            self.connections += 1
            self._connection = connection
            connection.settimeout(WAIT_SECONDS)
            try:
                if self._tls is not None:
                    connection = self._tls.wrap_socket(connection, server_side=True)
                with connection:
                    while request := received(connection):
                        self.requests.append(request)
                        answer = self._answer(request)
                        connection.sendall(answer)
                        if b"kept" not in answer:
                            break
            except OSError:
                continue

    def close(self) -> None:
        """Stop listening."""
        self._port.shutdown(socket.SHUT_RDWR)
        self._port.close()
        if self._connection is not None:
            with contextlib.suppress(OSError):  # it is closed, unless the client has kept it
                self._connection.shutdown(socket.SHUT_RDWR)
        self._thread.join(WAIT_SECONDS)
