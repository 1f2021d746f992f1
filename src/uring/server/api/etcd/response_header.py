"""Builds the header that every etcd response includes."""

from functools import lru_cache

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.encoding import Fields
from uring.core.etcd_protocol.messages import Response


def header(engine: Engine, revision: int | None = None) -> Fields:
    """Return the header for a result at ``revision``, which defaults to the current revision."""
    now = engine.position()
    revision = now.revision if revision is None else revision
    return _fields(now.cluster_id, now.node_id, revision, now.term)


def encoded_header(engine: Engine, revision: int) -> bytes:
    """Return the header field encoded as protobuf, to use as the start of a response."""
    now = engine.position()
    return _encode(now.cluster_id, now.node_id, revision, now.term)


def _fields(cluster_id: bytes, node_id: int, revision: int, term: int) -> Fields:
    number = int.from_bytes(cluster_id[:8])
    return {"cluster_id": number, "member_id": node_id, "revision": revision, "raft_term": term}


@lru_cache(maxsize=8)
def _encode(cluster_id: bytes, node_id: int, revision: int, term: int) -> bytes:
    return Response(header=_fields(cluster_id, node_id, revision, term)).SerializeToString()
