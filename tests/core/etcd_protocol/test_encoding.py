"""Protocol Buffers and their JSON."""

from __future__ import annotations

from typing import Any, get_args, get_origin

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import (
    DecodingError,
    Message,
    Unsigned,
    Unsigned32,
    decode,
    encode,
    from_json,
    to_json,
)
from uring.server.api.etcd.method_table import METHODS

RECORDED: list[tuple[str, Message]] = [
    ("0a03666f6f12036261722001", m.PutRequest(b"foo", b"bar", prev_kv=True)),
    (
        "0a02666f12026670180328023003",
        m.RangeRequest(b"fo", b"fp", 3, sort_order="DESCEND", sort_target="MOD"),
    ),
    (
        "0a0c10031a03666f6f3a036261720a0b080110021a03666f6f3001120c120a0a03666f6f12036e6577"
        "12070a050a03666f6f1a0e1a0c0a04666f6f321204666f6f33",
        m.TxnRequest(
            (
                m.Compare("EQUAL", "VALUE", b"foo", value=b"bar"),
                m.Compare("GREATER", "MOD", b"foo", mod_revision=1),
            ),
            (
                m.RequestOp(request_put=m.PutRequest(b"foo", b"new")),
                m.RequestOp(request_range=m.RangeRequest(b"foo")),
            ),
            (m.RequestOp(request_delete_range=m.DeleteRangeRequest(b"foo2", b"foo3")),),
        ),
    ),
    (
        "0a0e0a03666f6f1203666f7018023001",
        m.WatchRequest(m.WatchCreateRequest(b"foo", b"fop", 2, prev_kv=True)),
    ),
    ("08011001", m.LeaseTimeToLiveRequest(1, True)),
]
"""Messages as etcdctl 3.5 has sent them."""


def _values(shape: Any) -> st.SearchStrategy[Any]:
    """Return a strategy for the values of a field."""
    if get_origin(shape) is tuple:
        return st.lists(_values(get_args(shape)[0]), max_size=2).map(tuple)
    if type(None) in get_args(shape):
        return st.none() | _values(get_args(shape)[0])
    if isinstance(shape, type) and issubclass(shape, Message):
        return messages(shape)
    known: dict[Any, st.SearchStrategy[Any]] = {
        int: st.integers(-(1 << 63), (1 << 63) - 1),
        Unsigned: st.integers(0, (1 << 64) - 1),
        Unsigned32: st.integers(0, (1 << 32) - 1),
        bool: st.booleans(),
        bytes: st.binary(max_size=200),
        str: st.text(max_size=9),
    }
    return known[shape] if shape in known else st.sampled_from(get_args(shape))


def messages(shape: type[Message]) -> st.SearchStrategy[Message]:
    """Return a strategy for messages of one type."""
    fields = {field.name: field.type for field in msgspec.structs.fields(shape)}
    return st.deferred(
        lambda: st.fixed_dictionaries(
            {}, optional={name: _values(kind) for name, kind in fields.items()}
        ).map(lambda values: shape(**values))
    )


class EncodingTests(SynchronousTestCase):
    def test_recorded(self) -> None:
        """Messages of etcd's own client are understood, and encoded in the same way."""
        for data, message in RECORDED:
            self.assertEqual(decode(type(message), bytes.fromhex(data)), message)
            self.assertEqual(encode(message).hex(), data)

    @given(st.sampled_from(sorted({method.request for method in METHODS}, key=str)), st.data())
    def test_round_trips(self, shape: type[Message], data: st.DataObject) -> None:
        """Every message survives both encodings."""
        message = data.draw(messages(shape))
        self.assertEqual(decode(shape, encode(message)), message)
        self.assertEqual(from_json(shape, to_json(message)), message)

    def test_unknown_fields(self) -> None:
        """Unknown fields of every type are skipped, as newer clients may send them."""
        more = bytes.fromhex("a00601 a1060000000000000000 a2060161 a50600000000")
        self.assertEqual(decode(m.LeaseRequest, more + b"\x08\x07" + more), m.LeaseRequest(7))
        self.assertEqual(from_json(m.LeaseRequest, b'{"ID":7,"more":[1]}'), m.LeaseRequest(7))

    def test_lists_of_numbers(self) -> None:
        """Repeated numbers may come one by one or together."""
        for data in ("28002801", "2a020001"):
            found = decode(m.WatchCreateRequest, bytes.fromhex(data))
            self.assertEqual(found.filters, ("NOPUT", "NODELETE"))

    def test_damaged(self) -> None:
        """Damaged messages raise DecodingError."""
        for data in (
            "0a",
            "0a05",
            "0a0561",
            "08",
            "08ff",
            "08" + "ff" * 11,
            "0b",
            "2805",
            "0a02ff",
        ):
            with self.assertRaises(DecodingError, msg=data):
                decode(m.RangeRequest, bytes.fromhex(data))
        with self.assertRaises(DecodingError):
            decode(m.AuthenticateRequest, b"\x0a\x01\xff")

    def test_deep(self) -> None:
        """Transactions nested thousands of times are refused."""
        data = b""
        for _ in range(2000):
            data = b"\x22" + _size(data) + data  # request_txn
            data = b"\x12" + _size(data) + data  # success
        with self.assertRaises(DecodingError):
            decode(m.TxnRequest, data)

    def test_json(self) -> None:
        """64-bit numbers are strings, bytes are base64, and default values are absent."""
        item = m.KeyValue(b"a", 2, 3, 1, b"\xff")
        response = m.RangeResponse(m.ResponseHeader(1 << 63, 1, 5), (item,), count=1)
        self.assertEqual(
            to_json(response),
            b'{"header":{"cluster_id":"9223372036854775808","member_id":"1","revision":"5"},'
            b'"kvs":[{"key":"YQ==","create_revision":"2","mod_revision":"3","version":"1",'
            b'"value":"/w=="}],"count":"1"}',
        )
        self.assertEqual(to_json(m.HashKVResponse(hash=7)), b'{"hash":7}')

    def test_json_variants(self) -> None:
        """Names can be in camel case, enumerations numbers, and null stands for the default."""
        text = b'{"success":[{"requestRange":{"rangeEnd":"YQ==","sort_order":2,"limit":null}}]}'
        query = m.RangeRequest(range_end=b"a", sort_order="DESCEND")
        expected = m.TxnRequest(success=(m.RequestOp(request_range=query),))
        self.assertEqual(from_json(m.TxnRequest, text), expected)

    def test_wrong_json(self) -> None:
        """JSON of another form raises DecodingError."""
        for text in (
            b"x",
            b"[]",
            b'{"key":"?"}',
            b'{"limit":"x"}',
            b'{"sort_order":"UP"}',
            b"\xff",
        ):
            with self.assertRaises(DecodingError, msg=repr(text)):
                from_json(m.RangeRequest, text)


def _size(data: bytes) -> bytes:
    number, found = len(data), bytearray()
    while number >= 128:
        found.append(number & 127 | 128)
        number >>= 7
    return bytes((*found, number))
