"""The caches of decoded headers."""

from random import Random
from unittest.mock import patch

from hpack import Decoder, Encoder
from twisted.trial.unittest import SynchronousTestCase

from uring.core.etcd_protocol.http2_frames import Http2Error
from uring.server.api.etcd.http2_headers import HeaderDecoder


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

    def test_a_damaged_block_raises_a_protocol_error(self):
        self.assertRaises(Http2Error, HeaderDecoder().decode, b"\xff")
