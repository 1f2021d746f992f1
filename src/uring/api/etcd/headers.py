"""The header of every response."""

from __future__ import annotations

from uring.engine.interface import Engine
from uring.etcd_protocol.messages import ResponseHeader


def header(engine: Engine, revision: int | None = None) -> ResponseHeader:
    """Return the header for a result at ``revision``, by default the present one."""
    now = engine.position()
    return ResponseHeader(
        cluster_id=int.from_bytes(now.cluster_id[:8]),
        member_id=now.node_id,
        revision=now.revision if revision is None else revision,
        raft_term=now.term,
    )
