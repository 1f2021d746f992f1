"""A call that etcd does not have: ``uring copy`` raises the revision of its target."""

from __future__ import annotations

import time

from uring.api.etcd.errors import EtcdError
from uring.api.etcd.headers import header
from uring.engine.interface import Engine
from uring.engine.requests import write
from uring.etcd_protocol.codes import Code
from uring.etcd_protocol.messages import RaiseRevisionRequest, Response
from uring.keyspace.commands import RAISE_COUNTERS_VERSION, RaiseCounters
from uring.keyspace.counters import clock_revision


async def raise_revision(engine: Engine, request: RaiseRevisionRequest) -> Response:
    """Continue with the revision of another cluster, and with lease IDs that it has not used."""
    if engine.status().get("cluster_version", 0) < RAISE_COUNTERS_VERSION:
        raise EtcdError(
            Code.FAILED_PRECONDITION,
            f"only nodes of uring with cluster version {RAISE_COUNTERS_VERSION} can raise their "
            "revision",
        )
    limit = clock_revision(time.time())
    if request.revision > limit:  # a later restore would continue with a lower one
        raise EtcdError(
            Code.OUT_OF_RANGE,
            f"the clock of this node allows revisions up to {limit}; check that it is right",
        )
    (result,) = await write(engine, RaiseCounters(request.revision, limit))
    return Response(header(engine, result.revision))
