"""Builds the header that every etcd response includes."""

from __future__ import annotations

from functools import lru_cache

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.encoding import encode
from uring.core.etcd_protocol.messages import Response, ResponseHeader


def header(engine: Engine, revision: int | None = None) -> ResponseHeader:
    """Return the header for a result at ``revision``, which defaults to the current revision."""
    now = engine.position()
    return ResponseHeader(
        cluster_id=int.from_bytes(now.cluster_id[:8]),
        member_id=now.node_id,
        revision=now.revision if revision is None else revision,
        raft_term=now.term,
    )


def encoded_header(engine: Engine, revision: int) -> bytes:
    """Return the header field encoded as protobuf, to use as the start of a response."""
    now = engine.position()
    return _encode(now.cluster_id, now.node_id, revision, now.term)


@lru_cache(maxsize=8)
def _encode(cluster_id: bytes, node_id: int, revision: int, term: int) -> bytes:
    return encode(Response(ResponseHeader(int.from_bytes(cluster_id[:8]), node_id, revision, term)))
