"""Protocol Buffers and their JSON."""

import subprocess
import sys
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import (
    REQUEST_FIELDS_MAX,
    TooManyFields,
    decode_request,
    request_from_json,
    to_json,
)
from uring.server.api.etcd.method_table import METHODS

RECORDED: list[tuple[str, Message]] = [
    ("0a03666f6f12036261722001", m.PutRequest(key=b"foo", value=b"bar", prev_kv=True)),
    (
        "0a02666f12026670180328023003",
        m.RangeRequest(
            key=b"fo", range_end=b"fp", limit=3, sort_order="DESCEND", sort_target="MOD"
        ),
    ),
    (
        "0a0c10031a03666f6f3a036261720a0b080110021a03666f6f3001120c120a0a03666f6f12036e6577"
        "12070a050a03666f6f1a0e1a0c0a04666f6f321204666f6f33",
        m.TxnRequest(
            compare=(
                m.Compare(result="EQUAL", target="VALUE", key=b"foo", value=b"bar"),
                m.Compare(result="GREATER", target="MOD", key=b"foo", mod_revision=1),
            ),
            success=(
                m.RequestOp(request_put=m.PutRequest(key=b"foo", value=b"new")),
                m.RequestOp(request_range=m.RangeRequest(key=b"foo")),
            ),
            failure=(
                m.RequestOp(
                    request_delete_range=m.DeleteRangeRequest(key=b"foo2", range_end=b"foo3")
                ),
            ),
        ),
    ),
    (
        "0a0e0a03666f6f1203666f7018023001",
        m.WatchRequest(
            create_request=m.WatchCreateRequest(
                key=b"foo", range_end=b"fop", start_revision=2, prev_kv=True
            )
        ),
    ),
    ("08011001", m.LeaseTimeToLiveRequest(ID=1, keys=True)),
]
"""Messages as etcdctl 3.5 has sent them."""


_SCALARS: dict[int, st.SearchStrategy[Any]] = {
    FieldDescriptor.TYPE_INT64: st.integers(-(1 << 63), (1 << 63) - 1),
    FieldDescriptor.TYPE_UINT64: st.integers(0, (1 << 64) - 1),
    FieldDescriptor.TYPE_BOOL: st.booleans(),
    FieldDescriptor.TYPE_BYTES: st.binary(max_size=200),
    FieldDescriptor.TYPE_STRING: st.text(max_size=9),
    FieldDescriptor.TYPE_ENUM: st.integers(0, 1),
}


def _values(field: Any) -> st.SearchStrategy[Any]:
    one = _fields(field.message_type) if field.message_type else _SCALARS[field.type]
    return st.lists(one, max_size=2) if field.is_repeated else one


def _fields(descriptor: Any) -> st.SearchStrategy[dict[str, Any]]:
    return st.deferred(
        lambda: st.fixed_dictionaries(
            {}, optional={it.name: _values(it) for it in descriptor.fields}
        )
    )


class EncodingTests(SynchronousTestCase):
    def test_recorded(self) -> None:
        """Messages of etcd's own client are understood, and encoded in the same way."""
        for data, message in RECORDED:
            self.assertEqual(decode_request(type(message), bytes.fromhex(data)), message)
            self.assertEqual(message.SerializeToString().hex(), data)

    @given(st.sampled_from(sorted({method.request for method in METHODS}, key=str)), st.data())
    def test_round_trips(self, shape: type[Message], data: st.DataObject) -> None:
        """Every message survives both encodings."""
        message = shape(**data.draw(_fields(shape.DESCRIPTOR)))
        self.assertEqual(decode_request(shape, message.SerializeToString()), message)
        self.assertEqual(request_from_json(shape, to_json(message)), message)

    def test_unknown_fields(self) -> None:
        """Unknown fields of every type are skipped, as newer clients may send them."""
        more = bytes.fromhex("a00601 a1060000000000000000 a2060161 a50600000000")
        self.assertEqual(decode_request(m.LeaseRequest, more + b"\x08\x07" + more).ID, 7)
        self.assertEqual(
            request_from_json(m.LeaseRequest, b'{"ID":7,"more":[1]}'), m.LeaseRequest(ID=7)
        )

    def test_lists_of_numbers(self) -> None:
        """Repeated numbers may come one by one or together."""
        for data in ("28002801", "2a020001"):
            found = decode_request(m.WatchCreateRequest, bytes.fromhex(data))
            self.assertEqual(found.filters, [m.Filter.NOPUT, m.Filter.NODELETE])

    def test_damaged(self) -> None:
        """Damaged messages raise DecodeError."""
        for data in (
            "0a",
            "0a05",
            "0a0561",
            "08",
            "08ff",
            "08" + "ff" * 11,
            "0b",
            "0a02ff",
        ):
            with self.assertRaises(DecodeError, msg=data):
                decode_request(m.RangeRequest, bytes.fromhex(data))
        with self.assertRaises(DecodeError):
            decode_request(m.AuthenticateRequest, b"\x0a\x01\xff")

    def test_deep(self) -> None:
        """Transactions nested thousands of times are refused."""
        data = b""
        for _ in range(2000):
            data = b"\x22" + _size(data) + data  # request_txn
            data = b"\x12" + _size(data) + data  # success
        with self.assertRaises(DecodeError):
            decode_request(m.TxnRequest, data)

    def test_too_many_fields_are_refused_wherever_they_are(self) -> None:
        half = [{}] * (REQUEST_FIELDS_MAX // 2)
        for request in (
            m.TxnRequest(compare=half, failure=[{"request_txn": {"success": half}}]),
            m.WatchRequest(create_request={"filters": [0] * REQUEST_FIELDS_MAX}),
        ):
            with self.assertRaises(TooManyFields):
                decode_request(type(request), request.SerializeToString())
        large = m.TxnRequest(success=[{"request_put": {"value": bytes(2 * REQUEST_FIELDS_MAX)}}])
        self.assertEqual(decode_request(m.TxnRequest, large.SerializeToString()), large)

    def test_an_empty_nested_message_is_present(self) -> None:
        for request in (
            m.WatchRequest(progress_request=m.Empty()),
            m.WatchRequest(progress_request={}),
            request_from_json(m.WatchRequest, b'{"progress_request":{}}'),
        ):
            self.assertEqual(request.SerializeToString(), b"\x1a\x00")

    def test_json(self) -> None:
        """64-bit numbers are strings, bytes are base64, and default values are absent."""
        item = m.KeyValue(key=b"a", create_revision=2, mod_revision=3, version=1, value=b"\xff")
        response = m.RangeResponse(
            header=m.ResponseHeader(cluster_id=1 << 63, member_id=1, revision=5),
            kvs=(item,),
            count=1,
        )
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
        self.assertEqual(request_from_json(m.TxnRequest, text), expected)

    def test_wrong_json(self) -> None:
        """JSON of another form raises DecodeError."""
        for text in (
            b"x",
            b"[]",
            b'{"key":"?"}',
            b'{"key":"hello world!!"}',
            b'{"key":"foo"}',
            b'{"limit":"x"}',
            b'{"limit":true}',
            b'{"limit":"9223372036854775808"}',
            b'{"sort_order":true}',
            b'{"sort_order":"UP"}',
            b"\xff",
        ):
            with self.assertRaises(DecodeError, msg=repr(text)):
                request_from_json(m.RangeRequest, text)


_GENERATED = """
from google.protobuf import descriptor_pb2, descriptor_pool
from google.protobuf.internal import builder

for name, package in (("rpc.proto", "etcdserverpb"), ("etcd.proto", "etcd")):
    file = descriptor_pb2.FileDescriptorProto(name=name, package=package, syntax="proto3")
    file.message_type.add(name="PutRequest").field.add(name="other", number=1, type="TYPE_INT32")
    described = descriptor_pool.Default().AddSerializedFile(file.SerializeToString())
    builder.BuildTopDescriptorsAndMessages(described, "rpc_pb2", globals())
"""
"""What a module that protoc has generated does, for etcd's names and for those that uring uses."""


class OtherPackagesTests(SynchronousTestCase):
    @slow
    def test_generated_code_can_be_imported_before_or_after_the_messages(self) -> None:
        ours = "from uring.core.etcd_protocol import messages\n"
        use = "print(PutRequest(other=1).ByteSize(), messages.PutRequest(key=b'k').ByteSize())"
        for code in (ours + _GENERATED, _GENERATED + ours):
            done = subprocess.run(
                [sys.executable, "-c", code + use], capture_output=True, text=True
            )
            self.assertEqual((done.stdout, done.stderr), ("2 3\n", ""))


def _size(data: bytes) -> bytes:
    number, found = len(data), bytearray()
    while number >= 128:
        found.append(number & 127 | 128)
        number >>= 7
    return bytes((*found, number))
