"""The request with which a new cluster continues the fencing tokens of any earlier one."""

from __future__ import annotations

import time

from uring.core.engine.interface import Engine
from uring.core.engine.requests import write
from uring.core.keyspace.commands import RAISE_COUNTERS_VERSION, RaiseCounters
from uring.core.keyspace.successor_revision import clock_revision
from uring.errors import Conflict
from uring.request_handlers.arguments import Outcome, Task


class RaiseRevision(Task, frozen=True):
    """Skip to the clock's revision, as a restore does.  Repeating it does no harm."""

    async def run(self, engine: Engine) -> Outcome:
        is_etcd = "cluster_version" not in engine.status()
        if is_etcd or not engine.has_cluster_version(RAISE_COUNTERS_VERSION):
            raise Conflict(
                f"only uring nodes with cluster version {RAISE_COUNTERS_VERSION} can raise their "
                "revision"
            )
        revision = clock_revision(time.time())
        (result,) = await write(engine, RaiseCounters(revision, revision))
        return 200, {"revision": result.revision}, None
