"""Responses that are sent as fast as the client reads them."""

from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase
from twisted.web.http import HTTPChannel, Request

from uring.server.api.http.large_bodies import STALL_SECONDS, send_pieces


class SlowTransport(StringTransport):
    """Is full after each piece."""

    def write(self, data):
        super().write(data)
        if data.startswith(b"piece"):
            self.producer.pauseProducing()


class BodyTests(SynchronousTestCase):
    def setUp(self):
        clock = self.clock = Clock()

        class LargeRequest(Request):
            def process(self):
                send_pieces(self, b"text/plain", [b"piece 1", b"piece 2"], clock)

        self.channel, self.transport = HTTPChannel(), SlowTransport()
        self.channel.requestFactory = LargeRequest
        self.channel.makeConnection(self.transport)
        self.channel.dataReceived(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")

    def test_next_piece_when_the_client_has_read(self):
        self.assertTrue(self.transport.value().endswith(b"\r\npiece 1"))
        self.channel.resumeProducing()
        self.assertTrue(self.transport.value().endswith(b"\r\npiece 1piece 2"))
        self.assertIn(b"Content-Length: 14", self.transport.value())
        self.assertEqual((self.channel.requests, self.clock.getDelayedCalls()), ([], []))

    def test_client_that_does_not_read(self):
        self.clock.advance(STALL_SECONDS)
        self.assertTrue(self.transport.disconnected)
