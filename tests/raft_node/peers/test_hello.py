"""The first frame of a connection."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.peers import hello as wire_hello
from uring.raft_node.peers.hello import (
    HELLO_BYTES_MAX,
    MAGIC,
    Hello,
    HelloRefused,
    common_version,
    decode_hello,
    encode_hello,
)
from uring.raft_node.raft.encoding import DecodeError

HELLO = Hello(1, b"c" * 16, 2, b"i" * 16, "127.0.0.1:8082", 7)


class HelloTests(SynchronousTestCase):
    """Hellos and refusals."""

    def test_round_trips(self) -> None:
        """Hellos and refusals are decoded to equal values."""
        for hello in (
            HELLO,
            msgspec.structs.replace(HELLO, cluster_id=b""),
            HelloRefused("id", "x"),
        ):
            self.assertEqual(decode_hello(encode_hello(hello)), hello)
            self.assertLess(len(encode_hello(hello)), HELLO_BYTES_MAX)

    def test_what_makes_no_sense(self) -> None:
        """Ids, instances and addresses with invalid sizes are refused."""
        for changes in (
            {"node_id": 0},
            {"node_id": -1},
            {"node_id": 2**63},
            {"cluster_id": b"short"},
            {"instance_id": b""},
            {"instance_id": b"x" * 17},
            {"address": ""},
            {"address": "x" * 513},
            {"version": 256},
            {"applied": -1},
            {"cluster_version": 0},
            {"newest": 256},
        ):
            wrong = msgspec.structs.replace(HELLO, **changes)
            with self.assertRaises(DecodeError):
                decode_hello(encode_hello(wrong))

    def test_common_version(self) -> None:
        """Two nodes use the newest version that both support."""
        self.patch(wire_hello, "OLDEST", 2)
        self.patch(wire_hello, "NEWEST", 4)
        for theirs, expected in (
            ((2, 4), 4),
            ((1, 2), 2),
            ((4, 9), 4),
            ((3, 3), 3),
            ((3, 0), 3),  # a program that knows of one only
            ((1, 1), None),
            ((1, 0), None),
            ((5, 6), None),
        ):
            found = msgspec.structs.replace(HELLO, version=theirs[0], newest=theirs[1])
            self.assertEqual(common_version(found), expected, theirs)

    def test_fields_that_are_not_there(self) -> None:
        """Missing fields get their defaults; unknown fields are ignored."""
        whole = msgspec.msgpack.decode(encode_hello(HELLO))
        older = decode_hello(msgspec.msgpack.encode(whole[:-2]))
        assert isinstance(older, Hello)
        self.assertEqual((older.cluster_version, older.newest), (1, 0))
        self.assertEqual(decode_hello(msgspec.msgpack.encode([*whole, "more"])), HELLO)

    @given(st.binary(max_size=100))
    def test_any_bytes(self, data: bytes) -> None:
        """Invalid bytes raise only DecodeError."""
        with self.assertRaises(DecodeError):
            decode_hello(data)

    def test_no_http_request_begins_like_a_peer(self) -> None:
        """No HTTP request line starts with the magic."""
        self.assertNotIn(b" ", MAGIC)
        self.assertTrue(MAGIC.endswith(b"\n"))
