"""The end of client connections, without sockets."""

from typing import Any

from twisted.internet.error import ConnectionAborted
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests.support.fake_engine import FakeEngine
from tests.support.http import masked
from uring.request_handlers.client_limits import Limits
from uring.server.api.http.connection import ABORT_SECONDS
from uring.server.api.site import SWEEP_SECONDS, make_site

LIMITS = Limits(body_bytes=100)


class TcpTransport(StringTransport):
    """A connection that ends only if it is aborted, because the client does not read."""

    protocol: Any
    dataBuffer = b""
    offset = _tempDataLen = 0

    def loseWriteConnection(self) -> None:
        """Do nothing."""

    def unregisterProducer(self) -> None:
        self.producer = None  # without an error if there is none, as TCP connections do


class ConnectionTests(SynchronousTestCase):
    """Connections of clients that do not let them end."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.engine = FakeEngine(clock=self.clock)
        self.site = make_site(self.engine, LIMITS, frozenset(), self.clock, "1.2.3")
        self.site.startFactory()

    def send(self, data: bytes) -> TcpTransport:
        """Send ``data`` on a new connection."""
        transport = TcpTransport(lenient=True)
        transport.protocol = self.site.buildProtocol(None)
        transport.protocol.makeConnection(transport)
        transport.protocol.dataReceived(data)
        return transport

    def advance(self, seconds: float) -> None:
        self.clock.pump([SWEEP_SECONDS] * int(seconds / SWEEP_SECONDS + 1))

    def test_after_the_last_response(self) -> None:
        """A connection is aborted some time after its last response."""
        get = b"GET /version HTTP/1.1\r\nHost: localhost\r\n"
        for data in (
            b"GET /version HTTP/1.0\r\n\r\n",
            get + b"Connection: close\r\n\r\n",
            get + b"\r\n" + get,  # the second request is incomplete
        ):
            transport = self.send(data)
            self.assertIn(b"200 OK", transport.value())
            self.advance(LIMITS.idle_seconds + ABORT_SECONDS)
            self.assertTrue(transport.disconnected, data)

    def test_refused_body(self) -> None:
        """A connection is aborted if its body was refused in the piece that ends the body."""
        head = b"POST /kv/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
        size = LIMITS.body_bytes
        transport = self.send(head + b"%x\r\n%b\r\n1\r\nx\r\n0\r\n\r\n" % (size, bytes(size)))
        self.assertIn(b" 413 ", transport.value())
        self.advance(LIMITS.body_seconds)
        self.assertTrue(transport.disconnected)

    def test_long_lines(self) -> None:
        """Lines that are too long get a response."""
        for size, code in ((20_000, b" 414 "), (40_000, b" 400 ")):
            line = b"GET /%b HTTP/1.1\r\n" % (b"x" * size)
            transport = self.send(line + b"Host: localhost\r\n\r\n")
            self.assertIn(code, transport.value()[:20])

    def test_closed_websocket(self) -> None:
        """A WebSocket gets no more events after its close frame, and is aborted if necessary."""
        transport = self.send(
            b"GET /uring HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n"
            b"Connection: Upgrade\r\n"
            b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"
        )
        transport.protocol.dataReceived(masked(b'{"Subscribe":{"rid":1,"channel":"kv"}}'))
        self.assertEqual(len(self.engine.hub._all), 1)
        transport.protocol.dataReceived(masked(b"", 0x88))
        self.assertEqual(len(self.engine.hub._all), 0)
        self.assertFalse(transport.disconnected)
        self.advance(ABORT_SECONDS)
        self.assertTrue(transport.disconnected)
        transport.protocol.connectionLost(Failure(ConnectionAborted()))
        self.assertEqual(self.site.websockets.open, set())
