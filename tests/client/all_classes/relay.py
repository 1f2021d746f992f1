"""A proxy in front of a node, which counts, changes and breaks connections."""

import re
import socket
import threading
import time
from contextlib import suppress

from contrib.cluster import free_ports

SHARED, NO_SUBPROTOCOL, NO_WEBSOCKET = "Shared", "NoSubprotocol", "NoWebSocket"
_REMOVED = {
    NO_SUBPROTOCOL: re.compile(rb"Sec-WebSocket-Protocol: .*\r\n"),
    NO_WEBSOCKET: re.compile(rb"(Upgrade|Connection): (websocket|Upgrade)\r\n"),
}
_ADDRESSES = re.compile(rb"Uring-Addresses: .*\r\n")
"""If a client learned the node's own address, it would bypass the relay's faults."""


class Relay:
    def __init__(self, node, mode=SHARED):
        host, _, port = node.rpartition(":")
        self._node, self.mode = (host, int(port)), mode
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self.connections = 0
        """How many were accepted."""
        self.requests = 0
        """How often data was passed to the node."""
        self.is_silent = False
        """Whether everything is dropped, as if the node's machine had failed."""
        self.loses_answer = False
        """Whether the next data of the node is replaced by the end of its connection."""
        self.bytes_per_second = float("inf")
        """For each connection and direction."""
        self._sockets = []
        self._listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self):
        """End the present connections."""
        sockets, self._sockets = self._sockets, []
        for each in sockets:
            _end(each)

    def close(self):
        _end(self._listener)
        self._listener.close()
        self.cut()

    def _accept(self):
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                try:
                    node = socket.create_connection(self._node)
                except ConnectionRefusedError:  # the node is restarting
                    client.close()
                    continue
                self.connections += 1
                self._sockets += (client, node)
                for way in ((client, node, True), (node, client, False)):
                    way[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._pass_on, args=way, daemon=True).start()

    def _pass_on(self, source, target, is_request):
        with source, suppress(OSError):
            while data := source.recv(16384):
                if self.is_silent:
                    continue
                if self.loses_answer and not is_request:
                    self.loses_answer = False
                    break
                if data.startswith(b"GET /uring "):
                    data = _ADDRESSES.sub(b"", data)
                    if self.mode in _REMOVED:
                        data = _REMOVED[self.mode].sub(b"", data)
                self.requests += is_request
                time.sleep(len(data) / self.bytes_per_second)
                target.sendall(data)
        _end(target)


def _end(sock):
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)
