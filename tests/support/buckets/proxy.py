"""An HTTP proxy in front of an S3 server.  Its ``handle`` decides what happens to each request."""

import socket
import ssl
import threading
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import unquote

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.support.buckets.endpoints import HOST, Endpoint
from tests.support.waiting import WAIT_SECONDS

_OF_ONE_HOP = {"connection", "content-length", "expect", "keep-alive", "transfer-encoding"}


class Request(NamedTuple):
    method: str
    target: str
    headers: dict[str, str]
    """The names are in lower case."""
    body: bytes

    @property
    def path(self):
        return unquote(self.target.partition("?")[0])

    @property
    def is_listing(self):
        return "list-type=2" in self.target

    @property
    def is_conditional(self):
        return self.method == "PUT" and "if-none-match" in self.headers


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class Proxy(ThreadingHTTPServer):
    request_queue_size = socket.SOMAXCONN

    def __init__(self, upstream, authority=None):
        super().__init__((HOST, *free_ports(1)), _Handler)
        self.upstream = upstream
        self.endpoint = Endpoint(self.server_port, authority and authority.path)
        self.handle = self.forward
        """Returns a request's reply, or None to close the connection without one."""
        self.connections = set()
        if authority:
            certificate = authority.issue("proxy", HOST)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate, certificate.with_suffix(".key"))
            self.socket = context.wrap_socket(self.socket, True, do_handshake_on_connect=False)

    def forward(self, request):
        """The header Host stays as it is, because it is signed."""
        with closing(HTTPConnection(HOST, self.upstream.port, timeout=WAIT_SECONDS)) as upstream:
            upstream.request(request.method, request.target, request.body, request.headers)
            reply = upstream.getresponse()
            return Reply(reply.status, _end_to_end(reply.headers), reply.read())


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        self.server.connections.add(self.connection)
        try:
            with suppress(OSError):  # the client was killed, or distrusts the certificate
                super().handle()
        finally:
            self.server.connections.discard(self.connection)

    def _relay(self):
        length = int(self.headers.get("Content-Length", 0))
        request = Request(
            self.command, self.path, _end_to_end(self.headers), self.rfile.read(length)
        )
        if len(request.body) < length or (reply := self.server.handle(request)) is None:
            self.close_connection = True
            return
        self.send_response_only(reply.status)
        for name, value in {**reply.headers, "content-length": len(reply.body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(reply.body)

    do_DELETE = do_GET = do_POST = do_PUT = _relay

    def log_message(self, *arguments):
        pass


def _end_to_end(headers):
    return {name.lower(): it for name, it in headers.items() if name.lower() not in _OF_ONE_HOP}


@contextmanager
def running_proxy(upstream, certificates=None):
    """Yield a proxy.  With a folder for its ``certificates``, it uses TLS."""
    with Proxy(upstream, certificates and Authority.create(certificates)) as proxy:
        thread = threading.Thread(target=proxy.serve_forever, args=[0.01])
        thread.start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            thread.join()
            for connection in list(proxy.connections):
                with suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
