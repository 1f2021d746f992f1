"""The handshake messages between nodes, which state identity, cluster and protocol version."""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from uring.raft_node.raft.encoding import DecodeError

MAGIC = b"URING/1\n"
"""The first bytes of every connection between nodes.  No HTTP request starts with them, so peers
and clients can share a port."""

OLDEST, NEWEST = 1, 1
"""The range of supported peer protocol versions.  Two nodes use the newest version that both
support.  To allow rolling upgrades, a new version must be supported alongside the previous one for
at least one release."""

HELLO_BYTES_MAX = 4096
"""The maximum size of a frame in bytes until the peer is authenticated."""

_Version = Annotated[int, Meta(ge=0, le=255)]
_Id = Annotated[int, Meta(ge=1, le=2**63 - 1)]
_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_Uuid = Annotated[bytes, Meta(min_length=16, max_length=16)]
_UuidOrNone = Annotated[bytes, Meta(max_length=16)]


class Hello(Struct, frozen=True, array_like=True, tag="H"):
    """The first handshake message, in which a node states its identity.

    Add new fields at the end, where older releases ignore them.

    - ``version`` and ``newest`` are the oldest and newest protocol versions that the sender
      supports.  ``newest`` can be 0 if they are equal.
    - ``cluster_id`` is empty if the sender has never been added to a cluster.
    - ``instance_id`` identifies the sender's data directory.
    - ``address`` is the sender's "host:port", and ``applied`` is its applied index.
    - ``nonce`` is empty unless the sender has a shared secret.
    - ``cluster_version`` is the highest cluster version that the sender supports.
    - ``bootstraps`` is set while the sender may create a new cluster (see
      :mod:`uring.raft_node.members.bootstrap`).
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
    """A handshake refusal, sent just before the connection is closed.

    ``code`` is one of "version", "level", "certificate", "secret", "cluster", "id", "instance",
    "objection" or "self".
    """

    code: Annotated[str, Meta(max_length=32)]
    reason: Annotated[str, Meta(max_length=1024)]


class Proof(Struct, frozen=True, array_like=True, tag="P"):
    """The proof that the sender has the shared secret (see ``shared_secret.py``)."""

    mac: Annotated[bytes, Meta(min_length=32, max_length=32)]


type Greeting = Hello | HelloRefused | Proof
"""Any message that can be sent during the handshake."""


def common_version(hello: Hello) -> int | None:
    """Return the newest version of the protocol that both sides support, or None."""
    newest = min(NEWEST, max(hello.version, hello.newest))
    return newest if newest >= max(OLDEST, hello.version) else None


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(Hello | HelloRefused | Proof)


def encode_hello(hello: Greeting) -> bytes:
    return _ENCODER.encode(hello)


def decode_hello(payload: bytes) -> Greeting:
    """Decode a payload made by :func:`encode_hello`.  Any bad input raises :exc:`DecodeError`."""
    try:
        hello: Greeting = _DECODER.decode(payload)
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise DecodeError(f"undecodable hello: {problem}") from None
    if isinstance(hello, Hello) and len(hello.cluster_id) not in (0, 16):
        raise DecodeError("a cluster id has 16 bytes")
    return hello
