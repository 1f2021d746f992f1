"""A server at the address that clients guess, and a token that it must not get."""

from tests.client.transport.threaded_server import Server
from uring.client import configuration, local_cluster

SECRET = "s" * 43
TOKEN = f"0123456789abcdef.{SECRET}"


def response(status, body):
    head = b"HTTP/1.1 %d Status\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
    return head % (status, len(body)) + body


def like_uring(request):
    if request.startswith(b"GET / "):
        return response(200, b'{"name":"uring"}')
    return response(401, b'{"code":"unauthorized"}')


def serve_at_default_address(test, answer):
    """Return a server at the address that clients guess."""
    server = Server(answer)
    test.addCleanup(server.close)
    test.patch(local_cluster, "clusters", list)
    for module in (local_cluster, configuration):
        test.patch(module, "DEFAULT_ENDPOINT", server.address)
    return server


def has_received_token(server):
    return any(SECRET.encode() in each for each in server.requests)
