"""A single connection: its hello, its frames and its limits."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers.base import LIMIT, MeshHarness, hello
from uring.raft_node.peers.codec import decode_messages, encode_messages
from uring.raft_node.peers.hello import MAGIC, HelloRefused, encode_hello
from uring.raft_node.peers.limits import PeerLimits
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.messages import Append, Heartbeat
from uring.raft_node.raft.types import EntryKind
from uring.utils.runtime.frames import encode_frame

BEAT = Heartbeat(to=1, from_=2, term=3)
ANSWER = Heartbeat(to=2, from_=1, term=3)


class ConnectionTests(SynchronousTestCase):
    """Accepted and dialled connections."""

    def setUp(self) -> None:
        self.harness = MeshHarness()

    def test_accepted(self) -> None:
        """The accepting side sends its hello second; then messages flow in both directions."""
        wire = self.harness.accept()
        self.assertEqual(wire.transport.value(), b"")
        wire.greet(hello(2))
        self.assertEqual(wire.hellos(), [hello(1)])
        wire.say([BEAT, BEAT])
        self.assertEqual(self.harness.news, [("hello", 2), ("up", 2), ("got", 2, [BEAT, BEAT])])
        self.assertTrue(self.harness.mesh.send(2, [ANSWER]))
        self.assertEqual(decode_messages(wire.frames()[1]), [ANSWER])

    def test_dialled(self) -> None:
        """The dialling side sends the magic and its hello first."""
        self.harness.mesh.add_seed("10.0.0.2:1")
        wire = self.harness.succeed()
        self.assertTrue(wire.transport.value().startswith(MAGIC))
        self.assertEqual(wire.hellos(), [hello(1)])
        self.assertFalse(self.harness.mesh.send(2, [ANSWER]))
        wire.greet(hello(2))
        self.assertEqual(decode_messages(wire.frames()[1]), [])
        self.assertTrue(self.harness.mesh.send(2, [ANSWER]))

    def test_refusal_is_told(self) -> None:
        """A refused node receives the reason before the connection is closed."""
        self.harness.refusal = HelloRefused("cluster", "another cluster")
        wire = self.harness.accept().greet(hello(2))
        self.assertEqual(wire.hellos(), [self.harness.refusal])
        self.assertTrue(wire.closed)
        self.assertEqual(self.harness.news, [])

    def test_being_refused_after_one_hello(self) -> None:
        """An accepted connection that the dialling side refuses is never reported."""
        wire = self.harness.accept()
        wire.link.dataReceived(encode_frame(encode_hello(hello(2)), LIMIT))
        self.assertEqual(wire.hellos(), [hello(1)])
        wire.greet(HelloRefused("id", "taken"))
        self.assertTrue(wire.closed)
        self.assertEqual(self.harness.news, [])

    def test_refused_stranger_has_no_second_try(self) -> None:
        """Data after a refused hello is ignored."""
        wire = self.harness.accept()
        wrong = encode_frame(encode_hello(hello(2, version=9)), LIMIT)
        right = encode_frame(encode_hello(hello(2)), LIMIT)
        wire.link.dataReceived(wrong + right + encode_frame(encode_messages([BEAT]), LIMIT))
        self.assertTrue(wire.closed)
        self.assertEqual(self.harness.news, [])

    def test_hello_and_a_large_frame_together(self) -> None:
        """The limit of messages applies to a frame in the same segment as the hello."""
        self.harness.mesh.add_seed("10.0.0.2:1")
        wire = self.harness.succeed()
        batch = [BEAT] * 2000
        wire.link.dataReceived(
            encode_frame(encode_hello(hello(2)), LIMIT)
            + encode_frame(encode_messages(batch), LIMIT)
        )
        self.assertEqual(self.harness.news[-1], ("got", 2, batch))

    def test_frames_together(self) -> None:
        """The messages of all frames in one segment are handled together."""
        wire = self.harness.accept().greet(hello(2))
        frame = encode_frame(encode_messages([BEAT]), LIMIT)
        wire.link.dataReceived(frame + frame + frame[:5])
        self.assertEqual(self.harness.news[-1], ("got", 2, [BEAT, BEAT]))
        wire.link.dataReceived(frame[5:])
        self.assertEqual(self.harness.news[-1], ("got", 2, [BEAT]))

    def test_busy_connection_stays(self) -> None:
        """A connection stays open while frames are completed."""
        wire = self.harness.accept().greet(hello(2))
        frame = encode_frame(encode_messages([BEAT]), LIMIT)
        wire.link.dataReceived(frame[:5])
        for _ in range(60):
            self.harness.clock.advance(1)
            wire.link.dataReceived(frame[5:] + frame[:5])
        self.assertFalse(wire.closed)

    def test_other_protocol_version(self) -> None:
        """An unsupported version of the protocol is refused."""
        (refusal,) = self.harness.accept().greet(hello(2, version=9)).hellos()
        assert isinstance(refusal, HelloRefused)
        self.assertEqual(refusal.code, "version")

    def test_being_refused(self) -> None:
        """A refusal by the other side closes the connection."""
        self.harness.mesh.add_seed("10.0.0.2:1")
        wire = self.harness.succeed().greet(HelloRefused("id", "taken"))
        self.assertTrue(wire.closed)
        self.assertEqual(self.harness.news, [])

    def test_replaced(self) -> None:
        """A refusal with the code "instance" reports that the node was replaced."""
        calls: list[int] = []
        self.harness.mesh.on_replaced = lambda: calls.append(1)
        self.harness.mesh.add_seed("10.0.0.2:1")
        self.harness.succeed().greet(HelloRefused("instance", "another data directory"))
        self.assertEqual(calls, [1])
        self.harness.accept().greet(HelloRefused("instance", "says a stranger"))
        self.assertEqual(calls, [1])

    def test_nonsense_closes(self) -> None:
        """Too large, invalid and unexpected frames close the connection."""
        for data in (
            (2**32 - 1).to_bytes(4),
            (0).to_bytes(4),
            (5000).to_bytes(4),
            b"GET / HTTP/1.1\r\n\r\n",
            (3).to_bytes(4) + b"abc",
        ):
            wire = self.harness.accept()
            wire.link.dataReceived(data)
            self.assertTrue(wire.closed, data)
        ready = self.harness.accept().greet(hello(2))
        ready.link.dataReceived((3).to_bytes(4) + b"abc")
        self.assertTrue(ready.closed)

    def test_message_in_the_name_of_another(self) -> None:
        """Messages with another sender or receiver close the connection."""
        for wrong in (Heartbeat(to=1, from_=3, term=3), Heartbeat(to=9, from_=2, term=3)):
            wire = self.harness.accept().greet(hello(2))
            wire.say([wrong])
            self.assertTrue(wire.closed)
        self.assertNotIn("got", [each[0] for each in self.harness.news])

    def test_silence_before_hello(self) -> None:
        """The hello has a deadline, which partial data does not extend."""
        wire = self.harness.accept()
        wire.link.dataReceived((4000).to_bytes(4))
        for _ in range(int(PeerLimits().hello_seconds)):
            self.assertFalse(wire.closed)
            wire.link.dataReceived(b"x")
            self.harness.clock.advance(1)
        self.assertTrue(wire.closed)

    def test_frame_that_does_not_end(self) -> None:
        """A frame has a deadline, but an idle connection stays open."""
        wire = self.harness.accept().greet(hello(2))
        self.harness.clock.pump([1] * 60)
        self.assertFalse(wire.closed)
        wire.link.dataReceived((1 << 20).to_bytes(4) + b"x")
        self.harness.clock.pump([1] * int(PeerLimits().frame_seconds + 1))
        self.assertTrue(wire.closed)

    def test_slow_peer_costs_its_outbox(self) -> None:
        """The data for a slow peer is limited; further messages are dropped."""
        self.harness.mesh.limits = PeerLimits(outbox_bytes=1000)
        wire = self.harness.accept().greet(hello(2))
        wire.link.pauseProducing()
        before = wire.transport.value()
        sent = 0
        while self.harness.mesh.send(2, [ANSWER]):
            sent += 1
            self.assertLess(sent, 1000)
        self.assertEqual(wire.transport.value(), before)
        wire.link.resumeProducing()
        self.assertEqual(len(wire.frames()), 1 + sent)
        self.assertTrue(self.harness.mesh.send(2, [ANSWER]))

    def test_one_list_cannot_exceed_the_outbox(self) -> None:
        """The limit also applies to messages that are sent together."""
        self.harness.mesh.limits = PeerLimits(outbox_bytes=2 << 20)
        wire = self.harness.accept().greet(hello(2))
        wire.link.pauseProducing()
        entry = seal(3, 1, EntryKind.NORMAL, bytes(1 << 19))
        append = Append(to=2, from_=1, term=3, prev_index=0, prev_term=0, entries=(entry,))
        self.assertFalse(self.harness.mesh.send(2, [append] * 40))
        wire.link.resumeProducing()
        self.assertIn(len(wire.transport.value()) >> 20, (2, 3))

    def test_nothing_after_the_end(self) -> None:
        """Data after the end of a connection is ignored."""
        wire = self.harness.accept().greet(hello(2))
        wire.link.close()
        wire.say([BEAT])
        self.assertNotIn("got", [each[0] for each in self.harness.news])
