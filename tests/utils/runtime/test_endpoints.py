"""Endpoints: their syntax, and names with several addresses."""

from typing import Any

from twisted.internet import reactor as installed
from twisted.internet.address import IPv4Address
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.client.transport.refusing_server import Refusing
from tests.platforms.features import needs_loopback_range
from uring.client import Client
from uring.errors import Unauthorized
from uring.utils.runtime.endpoints import endpoint


class SpellingTests(SynchronousTestCase):
    def test_forms(self) -> None:
        """An endpoint is host:port, or a URL; https:// asks for TLS."""
        for text, meant in (
            ("127.0.0.1:8080", "127.0.0.1:8080"),
            ("http://node-1.example:80/", "node-1.example:80"),
            ("https://[::1]:8443", "https://[::1]:8443"),
            ("https://uring.default.svc:8443/", "https://uring.default.svc:8443"),
        ):
            self.assertEqual(endpoint(text), meant)

    def test_nonsense(self) -> None:
        """Other texts are rejected at once, with an example of a valid endpoint."""
        nonsense: list[Any] = ["", "node", "node:", "a:99999", "ws://a:1", "a:1/kv", "a:1,b"]
        for text in (*nonsense, ["a:1"], 8080, None):
            problem = self.assertRaises(ValueError, Client, text)
            self.assertIn("host:port", str(problem))


class Names:
    """Resolves every name to two addresses."""

    def resolveHostName(self, receiver: Any, name: str, portNumber: int, **about: Any) -> Any:
        receiver.resolutionBegan(self)
        for host in ("127.0.0.1", "127.0.0.2"):
            receiver.addressResolved(IPv4Address("TCP", host, portNumber))
        receiver.resolutionComplete()
        return self


@needs_loopback_range
class SeveralAddressesTests(TestCase):
    """A name that stands for several nodes."""

    async def test_other_address(self) -> None:
        """If the node at one address cannot serve, the node at the next address is asked."""
        reactor: Any = installed
        names: Any = Names()
        self.addCleanup(reactor.installNameResolver, reactor.installNameResolver(names))
        busy = answer(503, b'{"code":"no_leader"}')
        first = reactor.listenTCP(0, Refusing(busy), interface="127.0.0.1")
        self.addCleanup(first.stopListening)
        port = first.getHost().port
        good = Refusing(answer(200, b'{"value":"found"}'))
        second = reactor.listenTCP(port, good, interface="127.0.0.2")
        self.addCleanup(second.stopListening)
        async with Client(f"uring.example:{port}") as client:
            self.assertEqual(await client.get("k"), "found")
            good.response = answer(401, b'{"code":"unauthorized"}')
            with self.assertRaises(Unauthorized):
                await client.connect_websocket()


def answer(status: int, body: bytes) -> bytes:
    """Return a response, after which the connection is closed."""
    head = b"HTTP/1.1 %d Status\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
    return head % (status, len(body)) + body
