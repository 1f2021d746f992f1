"""A TCP proxy on loopback that can refuse, kill and freeze connections."""

import socket
import threading
from contextlib import contextmanager, suppress

from contrib.cluster import free_ports
from tests.support.servers import HOST


def in_background(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def _shut_down(end):
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)


class Link:
    """One connection through the proxy."""

    def __init__(self, client, server):
        self.client = client
        self.server = server
        self.is_frozen = False
        self.closed = threading.Event()

    def kill(self):
        _shut_down(self.client)
        _shut_down(self.server)

    def freeze(self):
        """Leave the client without any answer, as if the server's machine had vanished.

        The server sees the connection close, so it releases the connection's locks.
        """
        self.is_frozen = True
        _shut_down(self.server)

    def serve(self):
        answers = threading.Thread(target=self._answer, daemon=True)
        with self.client, self.server:
            answers.start()
            with suppress(OSError, EOFError):
                self.forward_requests()
            self.kill()
            answers.join()
        self.closed.set()

    def _answer(self):
        with suppress(OSError, EOFError):
            self.forward_answers()
        if not self.is_frozen:
            self.kill()

    def forward_requests(self):
        while data := self.client.recv(65536):
            # A uring client that learned the members' addresses would bypass this proxy's faults.
            self.send_request(data.replace(b"Uring-Addresses:", b"X-Not-Forwarded:"))

    def forward_answers(self):
        while data := self.server.recv(65536):
            self.client.sendall(data)

    def send_request(self, data):
        if not self.is_frozen:
            self.server.sendall(data)


class TcpProxy:
    """Forwards connections from ``port`` to the port ``target``, which may be changed."""

    def __init__(self, target):
        self.target = target
        (self.port,) = free_ports(1)
        self.links = set()

    def __enter__(self):
        self._listen()
        return self

    def __exit__(self, *raised):
        self._close()

    @contextmanager
    def down(self):
        """Kill all connections, and refuse new ones during the block."""
        self._close()
        try:
            yield
        finally:
            self._listen()

    @contextmanager
    def frozen(self):
        """Freeze the current connections, and kill them after the block.  New ones work."""
        links = self.links.copy()
        for each in links:
            each.freeze()
        try:
            yield
        finally:
            for each in links:
                each.kill()

    def make_link(self, client, server):
        return Link(client, server)

    def _listen(self):
        self._listener = socket.create_server((HOST, self.port))
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def _close(self):
        _shut_down(self._listener)
        self._acceptor.join()
        self._listener.close()
        for each in self.links.copy():
            each.kill()

    def _accept(self):
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            try:
                server = socket.create_connection((HOST, self.target))
            except OSError:
                client.close()
                continue
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link = self.make_link(client, server)
            self.links.add(link)
            in_background(self._serve, link)

    def _serve(self, link):
        link.serve()
        self.links.discard(link)
