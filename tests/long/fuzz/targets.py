"""Every decoder that reads bytes of others: from the network, from clients, from the disk.

A target takes any bytes.  It decodes them, or the decoder raises the error that its contract names;
anything else is a fault.  What decodes and has an encoder must survive the way there and back.
``good`` are encodings to begin with: from bytes that mean nothing a fuzzer hardly gets anywhere.
"""

import json
import struct
import zlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from attrs import frozen
from google.protobuf.message import DecodeError
from hpack import Encoder
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from websockets.utils import apply_mask

from tests.support.commands import cas, delete, get, put
from tests.support.fake_engine import FakeEngine
from tests.support.memory_state import MemoryState
from uring.core.etcd_protocol import encoding as etcd
from uring.core.etcd_protocol.http2_frames import END_HEADERS, END_STREAM, PREFACE, Kind, frame
from uring.core.etcd_protocol.messages import (
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from uring.core.keyspace import changes
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Command, Compare, Grant, Once, Put, Txn
from uring.core.keyspace.entry_encoding import Proposal, ProposalError
from uring.core.keyspace.entry_encoding import decode as decode_proposal
from uring.core.keyspace.entry_encoding import encode as encode_proposal
from uring.core.keyspace.records import CLIENT, new_record
from uring.core.keyspace.state_machine import StateMachine
from uring.errors import BadRequest
from uring.raft_node.members.member import MemberRecord, decode_member, encode_member
from uring.raft_node.peers import codec, messages
from uring.raft_node.peers.address import parse as parse_address
from uring.raft_node.peers.hello import OLDEST, Hello, HelloRefused, decode_hello, encode_hello
from uring.raft_node.raft import encoding
from uring.raft_node.raft import messages as raft
from uring.raft_node.raft.membership import decode_conf_change, encode_conf_change
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    ConfState,
    EntryKind,
    HardState,
    Snapshot,
    SnapshotMeta,
)
from uring.raft_node.store import records
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.journal import Position
from uring.raft_node.store.snapshots import SnapshotRejected, split_chunk
from uring.request_handlers import kv
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import decode as json_decode
from uring.request_handlers.encoding.decode import decode_list
from uring.request_handlers.websocket.session import Session
from uring.server.api.etcd.grpc import GrpcCall, GrpcClient
from uring.server.api.etcd.http2 import Http2Protocol
from uring.server.api.site import make_site
from uring.server.api.websocket.fast_frames import parse_text_frames, text_frames
from uring.utils.runtime.frames import FrameDecoder, FrameError, encode_frame

LIMIT = 4096


@frozen
class Target:
    """A decoder.  ``run`` raises whatever must not happen."""

    run: Callable[[bytes], None]
    good: Sequence[bytes]


def _round_trip[T](
    decode: Callable[[bytes], T],
    encode: Callable[[T], bytes],
    refusal: type[Exception] | tuple[type[Exception], ...],
) -> Callable[[bytes], None]:
    def run(data: bytes) -> None:
        try:
            found = decode(data)
        except refusal:
            return
        again = decode(encode(found))
        assert again == found, f"{found} comes back as {again}"

    return run


def _record(key: bytes, value: Any, kind: Any) -> Target:
    """Try ``data`` as it is, and with the checksum that a fuzzer would never find."""
    run = _round_trip(
        lambda data: records.decode(key, data, kind), partial(records.encode, key), StoreDamaged
    )

    def both(data: bytes) -> None:
        run(data)
        run(zlib.crc32(key + data).to_bytes(4) + data)

    return Target(both, [records.encode(key, value)[4:]])


def _frames(data: bytes) -> None:
    """The first byte says how the rest is cut: the frames must not depend on it."""
    size, stream = data[0] + 1 if data else 1, data[1:]

    def cut(step: int) -> tuple[list[bytes], bool]:
        decoder = FrameDecoder(LIMIT)
        found: list[bytes] = []
        try:
            for start in range(0, len(stream), step):
                found.extend(decoder.feed(stream[start : start + step]))
        except FrameError:
            return found, False
        return found, True

    whole, pieces = cut(max(1, len(stream))), cut(size)
    assert whole == pieces
    assert stream.startswith(b"".join(encode_frame(frame, LIMIT) for frame in whole[0]))


def _text_frames(data: bytes) -> None:
    position, texts = parse_text_frames(data, LIMIT)
    assert 0 <= position <= len(data)
    assert sum(len(text) + 6 for text in texts) <= position
    for text in texts:
        text.decode()
    again, none = parse_text_frames(data[position:], LIMIT)
    assert (again, none) == (0, []), "it stopped before the first frame that is not plain"


def _masked(text: bytes) -> bytes:
    frame = text_frames([text])
    head = len(frame) - len(text)
    return bytes((frame[0], frame[1] | 0x80)) + frame[2:head] + b"mask" + apply_mask(text, b"mask")


def _json(data: bytes) -> None:
    for decode in (partial(json_decode.decode, shape=kv.Txn), partial(decode_list, count_max=9)):
        try:
            decode(data)
        except BadRequest as refused:
            assert str(refused)


def _ignore(busy: bool) -> None:
    pass


def _conversation(data: bytes) -> None:
    """Each line is a message; each is answered, and none with an internal error."""
    sent: list[Any] = []
    engine = FakeEngine()
    session = Session(engine, Limits(), "0", lambda text: sent.append(json.loads(text)), _ignore)
    for protocol in ("KV", "MRing", "URing"):
        session.received(b'{"Select":{"rid":0,"protocol":"%b"}}' % protocol.encode())
        for line in data.split(b"\n"):
            session.received(line)
    for reply in sent:
        for each in reply if isinstance(reply, list) else [reply]:
            assert each.get("code") != 500, reply
    assert session.in_flight == 0


def _http2(data: bytes) -> None:
    """Close a connection after any data that follows the greeting; nothing of it may remain."""
    transport = StringTransport()
    client = GrpcClient(_SITE.authenticators.for_connection(transport), "", transport, 5.0)
    protocol = Http2Protocol(_SITE, partial(GrpcCall, client))
    protocol.makeConnection(transport)
    protocol.dataReceived(PREFACE + data)
    protocol.connectionLost()
    assert not _SITE.channels
    assert (protocol.incomplete, protocol.unsent, protocol.running) == (0, 0, 0)


def _entry(data: bytes) -> None:
    """Whatever is in the log, every replica applies it, to the same end."""
    states = [MemoryState(), MemoryState()]
    digests = []
    for state in states:
        StateMachine().apply(state, 1, data)
        digests.append(StateMachine().digest(state))
    assert digests[0] == digests[1]


def _chunk(data: bytes) -> None:
    try:
        found = split_chunk(data)
    except SnapshotRejected:
        return
    records = [
        struct.pack(">II", len(key), len(value)) + key + value
        for key, value in zip(*found, strict=True)
    ]
    assert b"".join(records) == data


def _address(data: bytes) -> None:
    try:
        host, port = parse_address(data.decode("utf-8", "replace"))
    except ValueError as refused:
        assert str(refused)
        return
    assert host
    assert 0 <= port <= 65535


_COMMANDS: list[Command] = [
    put("k", "v"),
    delete("k"),
    cas("k", None, "v"),
    Txn((Compare(CLIENT + b"k", "mod", ">", 0),), (Put(CLIENT + b"k", b"\xff", 1), get("k"))),
    Grant(1000),
    Once("once", put("k", "w")),
]
_PROPOSAL = encode_proposal(Proposal(1, 1 << 32, 1, 1, _COMMANDS))
_ENTRY = encoding.seal(3, 5, EntryKind.NORMAL, _PROPOSAL)
_CONF = ConfState((1, 2, 3), (4,), (1, 2), (2,), True)
_MESSAGES = codec.encode_messages(
    [
        raft.Append(to=1, from_=2, term=3, prev_index=4, prev_term=3, entries=(_ENTRY,), commit=4),
        raft.InstallSnapshot(
            to=1, from_=2, term=3, snapshot=Snapshot(SnapshotMeta(4, 3, _CONF), b"data")
        ),
        raft.Vote(to=1, from_=2, term=3, last_index=4, last_term=3),
        messages.Forward(to=1, from_=2, sequence=7, batch=_PROPOSAL),
    ]
)
_HELLO = Hello(
    version=OLDEST,
    cluster_id=bytes(16),
    node_id=1,
    instance_id=bytes(16),
    address="127.0.0.1:1",
    applied=7,
    newest=3,
    cluster_version=2,
)
_CHANGE = ConfChange(
    changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, 1),),
    context=encode_member(1, MemberRecord("127.0.0.1:1", bytes(16)), 2),
)
_LINES = b"\n".join(
    (
        b'{"Put":{"rid":1,"key":"k","store":"v"}}',
        b'[{"Get":{"rid":2,"key":"k"}},{"Cas":{"rid":3,"key":"k","check":null,"store":"w"}}]',
        b'{"As":{"protocol":"MRing","cmd":{"SetSize":{"rid":4,"size":64}}}}',
        b'{"AddNode":{"rid":5,"node":"n"}}',
        b'{"Subscribe":{"rid":6,"channel":"kv"}}',
        b'{"Members":{"rid":7}}',
    )
)


def _call(name: str) -> bytes:
    path = (":path", f"/etcdserverpb.{name}")
    return Encoder().encode([path, ("content-type", "application/grpc")])


_SITE = make_site(FakeEngine(), Limits(), frozenset(), Clock(), "0")
_ETCD_PUT = PutRequest(key=b"k", value=b"v", lease=7).SerializeToString()
_ETCD_WATCH = WatchRequest(
    create_request=WatchCreateRequest(key=b"k", range_end=b"l", start_revision=1)
).SerializeToString()

TARGETS: dict[str, Target] = {
    "etcd transactions": Target(
        _round_trip(
            partial(etcd.decode_request, TxnRequest), TxnRequest.SerializeToString, DecodeError
        ),
        [TxnRequest(success=[RequestOp(request_put=PutRequest(key=b"k"))]).SerializeToString()],
    ),
    "etcd watches": Target(
        _round_trip(
            partial(etcd.decode_request, WatchRequest), WatchRequest.SerializeToString, DecodeError
        ),
        [_ETCD_WATCH],
    ),
    "etcd JSON": Target(
        _round_trip(partial(etcd.request_from_json, TxnRequest), etcd.to_json, DecodeError),
        [b'{"compare":[{"target":"MOD","mod_revision":"-1"}],"failure":[{"request_txn":{}}]}'],
    ),
    "HTTP/2": Target(
        _http2,
        [
            b"".join(
                (
                    frame(Kind.SETTINGS, 0, 0, bytes(6)),
                    frame(Kind.HEADERS, END_HEADERS, number, _call(name)),
                    frame(Kind.DATA, END_STREAM, number, bytes((0, 0, 0, 0, len(body))) + body),
                )
            )
            for number, name, body in ((1, "KV/Put", _ETCD_PUT), (3, "Watch/Watch", _ETCD_WATCH))
        ],
    ),
    "log entries": Target(
        _round_trip(
            encoding.decode_entry,
            lambda entry: encoding.seal(entry.term, entry.index, entry.kind, entry.data).record,
            encoding.DecodeError,
        ),
        [_ENTRY.record],
    ),
    "peer messages": Target(
        _round_trip(codec.decode_messages, codec.encode_messages, encoding.DecodeError), [_MESSAGES]
    ),
    "hellos": Target(
        _round_trip(decode_hello, encode_hello, encoding.DecodeError),
        [encode_hello(_HELLO), encode_hello(HelloRefused(code="id", reason="taken"))],
    ),
    "frames": Target(
        _frames, [b"\x03" + encode_frame(b"one", LIMIT) + encode_frame(b"two", LIMIT)]
    ),
    "WebSocket frames": Target(_text_frames, [_masked(b"{}") + _masked(b"x" * 200)]),
    "JSON": Target(_json, [_LINES.replace(b"\n", b" "), b'[1.5e3, true, null, "\\ud83d\\ude00"]']),
    "WebSocket messages": Target(_conversation, [_LINES]),
    "membership changes": Target(
        _round_trip(decode_conf_change, encode_conf_change, ValueError),
        [encode_conf_change(_CHANGE)],
    ),
    "members": Target(
        _round_trip(decode_member, lambda found: encode_member(*found), ValueError),
        [_CHANGE.context],
    ),
    "proposals": Target(_round_trip(decode_proposal, encode_proposal, ProposalError), [_PROPOSAL]),
    "entries applied": Target(_entry, [_PROPOSAL]),
    "changes": Target(
        _round_trip(changes.decode, changes.encode, ValueError),
        [changes.encode([Change(2, CLIENT + b"k", new_record(None, 2, b"v"), b"", "label")])],
    ),
    "checkpoint": _record(
        records.CHECKPOINT,
        records.Checkpoint(Position(1, 2), HardState(1, 2, 3), (4, 5), 6),
        records.Checkpoint,
    ),
    "places in the log": _record(records.INSTALLED, (1, 2), tuple[int, int]),
    "what the state covers": _record(
        records.COVERED, records.Covered(1, 2, _CONF, {1: "a:1", 2: "b:2"}), records.Covered
    ),
    "identity": _record(records.IDENTITY, Identity(bytes(16), 1, bytes(16), 1), Identity),
    "snapshot chunks": Target(_chunk, [bytes((0, 0, 0, 1, 0, 0, 0, 2)) + b"kvv"]),
    "addresses": Target(_address, [b"127.0.0.1:8080", b"[::1]:1"]),
}
"""By name."""
