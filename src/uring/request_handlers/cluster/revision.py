"""The request with which a new cluster continues the fencing tokens of any earlier one."""

import time

from uring.core.engine.interface import Engine
from uring.core.engine.requests import write
from uring.core.keyspace.commands import RaiseCounters
from uring.core.keyspace.successor_revision import clock_revision
from uring.errors import Conflict
from uring.request_handlers.arguments import ChangingTask, Outcome


class RaiseRevision(ChangingTask, frozen=True):
    """Skip to the clock's revision, as a restore does."""

    async def run(self, engine: Engine) -> Outcome:
        if "cluster_version" not in engine.status():
            raise Conflict("only uring nodes can raise their revision, and this one uses etcd")
        revision = clock_revision(time.time())
        (result,) = await write(engine, RaiseCounters(revision, revision))
        return 200, {"revision": result.revision}, None

    async def retried(self, engine: Engine) -> Outcome:
        return 200, {"revision": engine.position().revision}, None
