"""The frames and the flow control between two workers."""

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from uring.client.named_rings.channel import WINDOW_PIECES, Channel, End, Loaded, Piece, frame_size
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
