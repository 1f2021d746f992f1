"""The frames and the flow control between two workers."""

from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from uring.client.workers.channel import (
    HANDSHAKE_SECONDS,
    WINDOW_PIECES,
    Channel,
    End,
    Loaded,
    Piece,
    Refusal,
    frame_size,
)
from uring.client.workers.errors import StepFailed
from uring.utils.runtime.twisted import TwistedRuntime


def connected():
    channel = Channel(TwistedRuntime(Clock()))
    stream = StringTransport()
    channel.connection_made(stream)
    return channel, stream


class ChannelTests(SynchronousTestCase):
    def test_frames_arrive_whole_wherever_the_network_splits_them(self):
        pieces = [Piece(0, b""), Piece(7, bytes(range(40))), Piece(7, b"")]
        sender, stream = connected()
        sender.send(End([7]))
        for piece in pieces:
            self.successResultOf(sender.send_piece(*piece))
        data = stream.value()
        for size in range(1, len(data) + 1):
            receiver, _ = connected()
            for start in range(0, len(data), size):
                receiver.data_received(data[start : start + size])
            frames = [self.successResultOf(receiver.next_frame()) for _ in range(4)]
            self.assertEqual(frames, [End([7]), *pieces])

    def test_a_sender_waits_while_many_small_pieces_are_not_loaded(self):
        sender, _ = connected()
        for _ in range(WINDOW_PIECES):
            sending = Deferred.fromCoroutine(sender.send_piece(0, b"row"))
        self.assertNoResult(sending)
        receiver, replies = connected()
        receiver.send(Loaded(frame_size(b"row")))
        sender.data_received(replies.value())
        self.successResultOf(sending)

    def test_a_connection_that_arrives_after_its_timeout_is_closed(self):
        channel = Channel(TwistedRuntime(Clock()))
        channel.abort()
        stream = Mock()
        channel.connection_made(stream)
        stream.abort.assert_called_once_with()

    def test_a_refusal_ends_the_connection_with_its_reason(self):
        receiver, replies = connected()
        receiver.send(Refusal("it is busy"))
        sender = Channel(TwistedRuntime(Clock()))
        sender.data_received(replies.value())
        self.assertEqual(str(self.failureResultOf(sender.next_frame()).value), "it is busy")

    def test_a_message_that_does_not_decode_ends_the_connection(self):
        sender, stream = connected()
        sender.send(End([7]))
        receiver = Channel(TwistedRuntime(Clock()))
        receiver.data_received(stream.value().replace(b"End", b"Odd"))
        self.assertIn("not a worker", str(self.failureResultOf(receiver.next_frame()).value))

    def test_a_connection_with_unread_data_is_not_handed_over(self):
        sender, stream = connected()
        sender.send(End([7]))
        data = stream.value()
        for size in range(1, len(data) + 1):
            receiver, _ = connected()
            receiver.data_received(data[:size])
            self.assertRaises(StepFailed, receiver.hand_over, Mock())

    def test_a_connection_that_is_not_open_is_not_handed_over(self):
        channel = Channel(TwistedRuntime(Clock()))
        self.assertRaises(StepFailed, channel.hand_over, Mock())
        channel.connection_made(Mock())
        channel.connection_lost(None)
        self.assertRaises(StepFailed, channel.hand_over, Mock())

    def test_a_silent_peer_ends_the_wait(self):
        clock = Clock()
        waiting = Deferred.fromCoroutine(Channel(TwistedRuntime(clock)).next_frame())
        clock.advance(HANDSHAKE_SECONDS)
        self.assertIn("no progress", str(self.failureResultOf(waiting).value))
