"""TLS in memory: the ends of a handshake and of a session, without sockets."""

import contextlib
import ssl
from pathlib import Path

from twisted.internet.error import ConnectionDone
from twisted.trial.unittest import SynchronousTestCase

from contrib.certificates import Authority
from uring.utils.runtime.tls_contexts import authorities
from uring.utils.runtime.tls_stream import TlsStream


class Recorder:
    """A plain stream, or a receiver."""

    def __init__(self):
        self.data, self.ends = bytearray(), []
        self.write = self.data_received = self.data.extend
        self.connection_lost = self.ends.append

    def close(self):
        self.ends.append("closed")

    def abort(self):
        self.ends.append("aborted")


class TlsStreamTests(SynchronousTestCase):
    def setUp(self):
        authority = Authority.create(Path(self.mktemp()))
        own = authority.issue("server", "localhost")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(own, own.with_suffix(".key"))
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.server = context.wrap_bio(self.incoming, self.outgoing, server_side=True)
        self.plain, self.receiver, self.handshakes = Recorder(), Recorder(), []
        trust = authorities(str(authority.path))
        self.stream = TlsStream(trust, "localhost", self.receiver, self.handshakes.append)
        self.stream.begin(self.plain)

    def exchange(self, step):
        """Pass the client's data to the server, and the output of ``step`` back."""
        self.incoming.write(self.plain.data)
        self.plain.data.clear()
        result = None
        with contextlib.suppress(ssl.SSLWantReadError):
            result = step()
        self.stream.data_received(self.outgoing.read())
        return result

    def shake_hands(self):
        self.exchange(self.server.do_handshake)
        self.exchange(self.server.do_handshake)
        self.assertEqual(self.handshakes, [None])

    def test_lost_in_handshake(self):
        """The attempt to connect fails; the receiver never had a connection."""
        self.stream.connection_lost(ConnectionDone())
        self.assertEqual(list(map(type, self.handshakes)), [ConnectionResetError])
        self.assertEqual(self.receiver.ends, [])

    def test_closed_by_server(self):
        """Twisted's servers keep the connection open until the client has confirmed the end."""
        self.shake_hands()
        self.server.write(b"x" * 100_000)
        self.exchange(self.server.unwrap)
        self.assertEqual((self.receiver.data, self.plain.ends), (b"x" * 100_000, ["closed"]))
        self.incoming.write(self.plain.data)
        self.server.unwrap()  # raises without the confirmation

    def test_closed_by_client(self):
        """The last message arrives before the end, and nothing after it."""
        self.shake_hands()
        self.stream.write(b"last")
        self.stream.close()
        self.stream.write(b"late")
        self.assertEqual([self.exchange(self.server.read) for _ in range(2)], [b"last", b""])
        self.assertEqual(self.plain.ends, [])
