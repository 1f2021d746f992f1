"""Delays and counts the requests to an S3 server.

The tests' proxy parses and buffers each reply, and connects again for each request, which would
limit a download on two cores.  Here, the replies never leave the kernel.
"""

import fcntl
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from typing import NamedTuple

from contrib.cluster import free_ports

HOST = "127.0.0.1"
_BLOCK_BYTES = 1 << 20


class Requests(NamedTuple):
    """The two kinds that S3's prices distinguish."""

    puts: int = 0
    """Also the listings, which cost as much."""
    gets: int = 0
    """Also all others, such as DELETE."""
    first_at: float | None = None
    """When the first one arrived, by the monotonic clock."""

    @property
    def total(self) -> int:
        return self.puts + self.gets

    def including(self, line: bytes) -> Requests:
        method, target, _ = line.split()
        is_put = method in (b"PUT", b"POST") or b"list-type=" in target or b"prefix=" in target
        first_at = self.first_at or time.monotonic()
        return Requests(self.puts + is_put, self.gets + (not is_put), first_at)


class Relay(ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = socket.SOMAXCONN

    def __init__(self, upstream_port: int, delay: float) -> None:
        (self.port,) = free_ports(1)
        super().__init__((HOST, self.port), _Connection)
        self.upstream_port = upstream_port
        self.delay = delay
        self._lock = threading.Lock()
        self._requests = Requests()

    def count(self, line: bytes) -> None:
        with self._lock:
            self._requests = self._requests.including(line)

    def take_requests(self) -> Requests:
        """Return the requests since the previous call."""
        with self._lock:
            taken = self._requests
            self._requests = Requests()
        return taken


class _Connection(StreamRequestHandler):
    server: Relay
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with socket.create_connection((HOST, self.server.upstream_port)) as upstream:
            upstream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
            replies = threading.Thread(
                target=_pass_replies, args=[upstream, self.connection], daemon=True
            )
            replies.start()
            with suppress(OSError):  # the client was killed
                while line := self.rfile.readline():
                    self._pass_request(line, upstream)
            with suppress(OSError):
                upstream.shutdown(socket.SHUT_RDWR)
            replies.join()

    def _pass_request(self, line: bytes, upstream: socket.socket) -> None:
        """A request to S3 with a body always states its length."""
        self.server.count(line)
        head = [line]
        length = 0
        while head[-1].strip():
            head.append(self.rfile.readline())
            name, _, value = head[-1].partition(b":")
            if name.lower() == b"content-length":
                length = int(value)
        time.sleep(self.server.delay)
        upstream.sendall(b"".join(head))
        while block := self.rfile.read(min(length, _BLOCK_BYTES)):
            upstream.sendall(block)
            length -= len(block)


def _pass_replies(upstream: socket.socket, client: socket.socket) -> None:
    output, entry = os.pipe()
    with suppress(OSError):  # with a smaller pipe, it only takes more calls
        fcntl.fcntl(entry, fcntl.F_SETPIPE_SZ, _BLOCK_BYTES)
    with suppress(OSError):
        while size := os.splice(upstream.fileno(), entry, _BLOCK_BYTES):
            while size:
                size -= os.splice(output, client.fileno(), size)
    with suppress(OSError):
        client.shutdown(socket.SHUT_RDWR)
    os.close(output)
    os.close(entry)


@contextmanager
def running_relay(upstream_port: int, delay: float) -> Iterator[Relay]:
    with Relay(upstream_port, delay) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()
