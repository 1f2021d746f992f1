"""The first messages on a connection between nodes: identity, cluster and protocol version."""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec
from msgspec import Meta, Struct

from uring.raft_node.raft.encoding import DecodeError

MAGIC = b"URING/1\n"
"""The first bytes of a connection between nodes; no HTTP request starts with them."""

OLDEST, NEWEST = 1, 1
"""The supported versions of the protocol between nodes, which use the newest common version.  A new
version is supported beside the previous one for at least one release, so that nodes can be upgraded
one by one."""

HELLO_BYTES_MAX = 4096
"""The size of a frame before the other side is authenticated."""

_Version = Annotated[int, Meta(ge=0, le=255)]
_Id = Annotated[int, Meta(ge=1, le=2**63 - 1)]
_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_Uuid = Annotated[bytes, Meta(min_length=16, max_length=16)]
_UuidOrNone = Annotated[bytes, Meta(max_length=16)]


class Hello(Struct, frozen=True, array_like=True, tag="H"):
    """The identity of a node.  New fields are added at the end; older programs ignore them.

    ``version`` and ``newest`` are the oldest and the newest supported version of the protocol
    (``newest`` can be 0 if they are equal); ``cluster_version`` is the highest one that the sender
    supports.  ``cluster_id`` is empty on a node that was never added;
    ``instance_id`` identifies the data directory; ``address`` is the "host:port" of the sender;
    ``applied`` its applied index; ``nonce`` is empty without a shared secret; ``bootstraps`` is set
    while the sender may create a cluster (see :mod:`uring.raft_node.members.bootstrap`).
    """

    version: _Version
    cluster_id: _UuidOrNone
    node_id: _Id
    instance_id: _Uuid
    address: Annotated[str, Meta(min_length=1, max_length=512)]
    applied: _Count = 0
    nonce: Annotated[bytes, Meta(max_length=32)] = b""
    newest: _Version = 0
    cluster_version: Annotated[int, Meta(ge=1, le=2**31 - 1)] = 1
    bootstraps: bool = False


class HelloRefused(Struct, frozen=True, array_like=True, tag="R"):
    """The reason why the sender closes the connection.

    ``code`` is one of "version", "level", "certificate", "secret", "cluster", "id", "instance",
    "self".
    """

    code: Annotated[str, Meta(max_length=32)]
    reason: Annotated[str, Meta(max_length=1024)]


class Proof(Struct, frozen=True, array_like=True, tag="P"):
    """The proof that the sender has the shared secret (see ``shared_secret.py``)."""

    mac: Annotated[bytes, Meta(min_length=32, max_length=32)]


Greeting: TypeAlias = Hello | HelloRefused | Proof
"""The messages before a connection is accepted."""


def common_version(hello: Hello) -> int | None:
    """Return the newest version of the protocol that both sides support, or None."""
    newest = min(NEWEST, max(hello.version, hello.newest))
    return newest if newest >= max(OLDEST, hello.version) else None


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(Hello | HelloRefused | Proof)


def encode_hello(hello: Greeting) -> bytes:
    return _ENCODER.encode(hello)


def decode_hello(payload: bytes) -> Greeting:
    """Decode the result of :func:`encode_hello`.  Raises only DecodeError."""
    try:
        hello: Greeting = _DECODER.decode(payload)
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise DecodeError(f"undecodable hello: {problem}") from None
    if isinstance(hello, Hello) and len(hello.cluster_id) not in (0, 16):
        raise DecodeError("a cluster id has 16 bytes")
    return hello
