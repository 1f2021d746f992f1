"""What a distant store and its network can do to a request."""

import socket
import threading
from contextlib import contextmanager, suppress

from tests.support.buckets.endpoints import sign
from tests.support.buckets.proxy import Reply


def refusal(status, code, details=""):
    body = f"<Error><Code>{code}</Code><Message>Refused.</Message>{details}</Error>"
    return Reply(status, {"content-type": "application/xml"}, body.encode())


SLOW_DOWN = refusal(503, "SlowDown")
CONFLICT = refusal(409, "ConditionalRequestConflict")


def with_short_page(request, keys):
    """Return a listing's request that asks for at most ``keys`` objects."""
    target = f"{request.target.replace('+', '%20')}&max-keys={keys}"  # as a signature spells it
    return request._replace(target=target, headers=sign("GET", request.headers["host"], target))


@contextmanager
def handling(proxy, handle):
    """Let ``handle`` answer the proxy's requests during the block."""
    proxy.handle = handle
    try:
        yield
    finally:
        proxy.handle = proxy.forward


@contextmanager
def hanging(proxy):
    """No request gets a reply.  After the block, their connections are closed."""
    ended = threading.Event()

    def hang(request):
        ended.wait()

    try:
        with handling(proxy, hang):
            yield
    finally:
        ended.set()


@contextmanager
def refusing_connections(proxy):
    """Close the port of a proxy without TLS, and its connections, until the block ends."""
    proxy.shutdown()
    proxy.socket.close()
    for connection in list(proxy.connections):
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)
    try:
        yield
    finally:
        proxy.socket = socket.create_server(proxy.server_address, backlog=socket.SOMAXCONN)
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
