"""Length-prefixed frames."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from uring.utils.runtime.frames import FrameDecoder, FrameError, encode_frame


class FramingTests(SynchronousTestCase):
    """Splitting a stream into frames."""

    @given(st.lists(st.binary(min_size=1, max_size=50), max_size=8), st.data())
    def test_any_pieces(self, payloads: list[bytes], data: st.DataObject) -> None:
        """The frames do not depend on how the stream is split."""
        stream = b"".join(encode_frame(payload, 50) for payload in payloads)
        decoder = FrameDecoder(50)
        found: list[bytes] = []
        while stream:
            size = data.draw(st.integers(1, len(stream)))
            found.extend(decoder.feed(stream[:size]))
            stream = stream[size:]
        self.assertEqual(found, payloads)
        self.assertEqual(decoder.buffer, b"")

    def test_too_large_is_refused_at_its_length(self) -> None:
        """Empty and too large frames are refused as soon as their length arrives."""
        for length in (0, 51, 2**31, 2**32 - 1):
            with self.assertRaises(FrameError):
                list(FrameDecoder(50).feed(length.to_bytes(4)))

    def test_second_frame_too_large(self) -> None:
        """The limit applies to every frame of a piece of data."""
        with self.assertRaises(FrameError):
            list(FrameDecoder(50).feed(encode_frame(b"good", 50) + (51).to_bytes(4)))

    def test_limit_that_a_frame_lifts(self) -> None:
        """A frame can change the limit for the next one in the same piece."""
        decoder, found = FrameDecoder(4), []
        for frame in decoder.feed(encode_frame(b"good", 50) + encode_frame(b"longer", 50)):
            found.append(frame)
            decoder.limit = 50
        self.assertEqual(found, [b"good", b"longer"])
        self.assertEqual(decoder.buffer, b"")

    def test_frames_with_flags_may_be_empty_and_wait_until_they_are_taken(self) -> None:
        decoder = FrameDecoder(50, has_flags=True)
        frames = decoder.feed(b"\1" + encode_frame(b"first", 50) + bytes(5))
        self.assertEqual((next(frames), decoder.flags), (b"first", 1))
        self.assertEqual((decoder.take(), decoder.flags), (b"", 0))
        self.assertIsNone(decoder.take())

    def test_sender_keeps_the_limit(self) -> None:
        """The limit also applies to the sender."""
        for payload in (b"", b"x" * 51):
            with self.assertRaises(FrameError):
                encode_frame(payload, 50)

    def test_large_frame_in_small_pieces(self) -> None:
        """A large frame is returned only when its last piece has arrived."""
        payload = bytes(range(256)) * 4096
        stream = encode_frame(payload, len(payload))
        decoder = FrameDecoder(len(payload))
        found: list[bytes] = []
        for start in range(0, len(stream), 1024):
            self.assertEqual(found, [])
            found.extend(decoder.feed(stream[start : start + 1024]))
        self.assertEqual(found, [payload])
