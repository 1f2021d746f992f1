"""Thousands of clients on plain sockets, which cost nothing while they are idle."""

import socket
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from bench.cluster import START_SECONDS, ClusterFailed
from bench.routing.application import BODY
from bench.routing.rooms import EVENT
from uring.utils.batching import slices

BURST = 50
"""How many requests are in flight while a worker is being filled."""
_UPGRADE = (
    "Connection: Upgrade\r\nUpgrade: websocket\r\n"
    f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n"
)
_CLOSE_FRAME = b"\x88\x80\0\0\0\0"


class Request(NamedTuple):
    action: str
    ending: bytes
    """The last bytes that the server sends by itself."""
    status: int = 200
    headers: str = ""

    def send(self, connection: socket.socket, key: object) -> None:
        line = f"GET /keys/{key}/{self.action} HTTP/1.1"
        connection.sendall(f"{line}\r\nHost: localhost\r\n{self.headers}\r\n".encode())

    def read_response(self, connection: socket.socket) -> None:
        start = b"HTTP/1.1 %d" % self.status
        response = b""
        while not response.endswith(self.ending):
            data = connection.recv(4096)
            response += data
            if not data or not start.startswith(response[: len(start)]):
                raise ClusterFailed(f"a request has failed: {response!r}")


READ = Request("read", BODY)
RELEASE = Request("release", BODY)
STREAM = Request("events", EVENT + b"\r\n")
SOCKET = Request("socket", b"\r\n\r\n", 101, _UPGRADE)


class Crowd(ExitStack):
    def __init__(self, port: int) -> None:
        super().__init__()
        self._address = ("127.0.0.1", port)
        self._listeners: list[socket.socket] = []

    def visit(self, request: Request, keys: Sequence[object], at_once: int = BURST) -> None:
        """Send a request for each key, and leave no connection open."""
        with ExitStack() as stack:
            connections = [stack.enter_context(self._connect()) for _ in range(at_once)]
            for batch in slices(keys, at_once):
                _exchange(request, dict(zip(connections, batch, strict=False)))

    def listen(self, request: Request, keys: Sequence[object]) -> None:
        """Open a stream or a WebSocket for each key."""
        for batch in slices(keys, BURST):
            connections = {self.enter_context(self._connect()): key for key in batch}
            _exchange(request, connections)
            self._listeners += connections

    def wait_until_dismissed(self) -> None:
        """Wait until the server has ended all streams and WebSockets.  Raises TimeoutError."""
        for connection in self._listeners:
            with connection, suppress(ConnectionError):
                if connection.recv(4096).startswith(_CLOSE_FRAME[:1]):
                    connection.sendall(_CLOSE_FRAME)
        self._listeners.clear()

    def _connect(self) -> socket.socket:
        return socket.create_connection(self._address, START_SECONDS)


def _exchange(request: Request, keys: dict[socket.socket, object]) -> None:
    for connection, key in keys.items():
        request.send(connection, key)
    for connection in keys:
        request.read_response(connection)
