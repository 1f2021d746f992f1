"""The caches of decoded headers."""

from random import Random
from unittest.mock import patch

from hpack import Decoder, Encoder, HeaderTuple, HPACKError
from hypothesis import example, given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from uring.core.etcd_protocol.http2_frames import HEADER_BYTES_MAX, Http2Error
from uring.server.api.etcd.http2_headers import FIRST_BLOCKS, HeaderDecoder

FIELDS = (
    b"\x80",
    b"\xbd",
    b"\xbe",
    b"\xbf",
    b"\xff\x00",
    b"\x7e\x01x",
    b"\x10\x01a\x01b",
    b"\x04\x00",
)
"""References around the ends of the tables, and each kind of literal."""


class HeaderDecoderTests(SynchronousTestCase):
    def test_connections_do_not_affect_each_other(self):
        """They share their first blocks, and the same later block can have other meanings."""
        random = Random(1)
        connections = [(Encoder(), HeaderDecoder()) for _ in range(100)]
        for _ in range(1000):
            encoder, decoder = random.choice(connections)
            token = random.choice([b"a", b"b", b"c" * 3000])
            headers = {b":path": random.choice([b"/watch", b"/renew"]), b"token": token}
            self.assertEqual(decoder.decode(encoder.encode(headers, huffman=False)), headers)

    def test_first_block_is_decoded_once(self):
        block = Encoder().encode({b":path": b"/first"})
        HeaderDecoder().decode(block)
        with patch.object(Decoder, "decode", side_effect=AssertionError):
            self.assertEqual(HeaderDecoder().decode(block), {b":path": b"/first"})

    def test_only_the_deadline_of_a_call_is_decoded_again(self):
        """Each deadline enters the table, renumbers the other headers, and in time evicts them."""
        encoder, decoder = Encoder(), HeaderDecoder()
        usual = {b":method": b"POST", b":path": b"/get", b"te": b"trailers"}
        calls = [usual | {b"grpc-timeout": b"%du" % each, b"token": b"t"} for each in range(200)]
        blocks = [encoder.encode(each) for each in calls]
        with patch("hpack.hpack.HeaderTuple", wraps=HeaderTuple) as decoded:
            self.assertEqual([decoder.decode(each) for each in blocks], calls)
        self.assertLess(decoded.call_count, 2 * len(calls))

    @given(st.lists(st.binary(max_size=6) | st.sampled_from(FIELDS), max_size=8).map(b"".join))
    @example(b"\xbe" * 40)  # too large
    @example(b"\x82\x20")  # resizes the table too late
    @example(b"\x20\xbe")  # refers to an entry that the resizing has evicted
    def test_any_block_is_decoded_or_refused_as_by_the_library(self, block):
        ours, theirs = HeaderDecoder(), Decoder(HEADER_BYTES_MAX)
        for earlier in [b"\x82"] * FIRST_BLOCKS + [Encoder().encode({b"a": b"b" * 1000})]:
            ours.decode(earlier)
            theirs.decode(earlier)
        for each in (block, b"\xbe"):
            try:
                expected = dict(theirs.decode(each, raw=True))
            except HPACKError:
                self.assertRaises(Http2Error, ours.decode, each)
                break
            self.assertEqual(ours.decode(each), expected)

    def test_a_damaged_block_raises_a_protocol_error(self):
        self.assertRaises(Http2Error, HeaderDecoder().decode, b"\xff")
