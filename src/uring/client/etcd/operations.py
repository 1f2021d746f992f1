"""Runs the client's administrative calls in-process, using a node's own REST handlers."""

from typing import Any

import uring
from uring.client.etcd.engine import RunningEngine
from uring.client.transport import json_text
from uring.client.transport.requests import Answer
from uring.client.transport.rest_operations import Operation
from uring.core.engine.interface import Engine
from uring.errors import Unavailable, UringError
from uring.request_handlers import lock_admin, partitions, routers
from uring.request_handlers.arguments import Outcome, ReadingTask, Task
from uring.request_handlers.auth import tokens
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.cluster import members, node_status, readiness
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.decode import convert, decode
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.job_summary.all_jobs import GetJobs
from uring.request_handlers.job_summary.passes import JobPasses
from uring.request_handlers.rings import mring as ring
from uring.request_handlers.rings import named_rings, ring_orders, ring_workers
from uring.request_handlers.schedules import GetSchedules
from uring.request_handlers.timers.counts import GetTimers
from uring.request_handlers.timers.reads import GetTimer
from uring.request_handlers.websocket.session import run_commands


def _by_name(*tasks: type[Task]) -> dict[str, type[Task]]:
    return {task.__name__: task for task in tasks}


_ABOUT_THE_ENGINE = {"GetMember": members.GetNode} | _by_name(
    *(members.Status, node_status.GetCluster, node_status.GetFindings, node_status.ProbeDisk),
    *(node_status.GetTimeline, node_status.GetWarnings),
)
"""The operations that report on the engine itself, and work even if etcd has no leader."""
_PUBLIC = ("Version", "GetChecks")
"""The operations that need neither an access token nor an etcd leader."""
TASKS = (
    {"AddMember": members.AddNode, "RemoveMember": members.RemoveNode}
    | _by_name(
        *(members.TransferLeader, tokens.GetTokens, tokens.AddToken, tokens.RemoveToken),
        *(ring.GetSize, ring.SetSize, ring.GetNodes, ring.AddNode, ring.RemoveNode, ring.Plan),
        *(ring.Commit, ring.Abandon, ring.GetVnode, ring.GetHandoffs),
        *(
            lock_admin.ListLocks,
            lock_admin.BreakLock,
            lock_admin.ListLeases,
            GetSchedules,
            GetTimer,
            GetTimers,
        ),
        *(named_rings.GetRings, named_rings.GetRingState, named_rings.CreateRing),
        *named_rings.ADMIN_REQUESTS,
        *ring_orders.ORDER_REQUESTS,
        *ring_workers.WORKER_REQUESTS.values(),
        *routers.REQUESTS,
        *(partitions.GetAllPartitions, partitions.GetPartitions, partitions.Steer),
    )
    | _ABOUT_THE_ENGINE
)


async def carry_out(running: RunningEngine, operation: Operation) -> Answer:
    """Run ``operation`` locally, and return the response that a node would have sent.

    Raises UringError if etcd is unavailable or rejects the client.
    """
    engine = running.engine
    name = operation.name
    is_about_engine = name in _ABOUT_THE_ENGINE or name in _PUBLIC
    # Refresh the health status concurrently with ``guard()``, which reads the access tokens.  If
    # etcd has no leader, both are equally slow, and the delays should not add up.
    asking = engine.runtime.start(engine.health.refresh()) if is_about_engine else None
    try:
        guard: Engine = await running.guard()
    except Unavailable:
        if asking is None or engine.access.required:
            raise
        guard = engine
    if asking is not None:
        await asking.join()
    try:
        code, data, error = await _outcome(
            engine if name in _PUBLIC else guard, running.passes, operation
        )
    except UringError as refusal:
        error = refusal
    if error is not None:
        return Answer(0, error.status, None, replies.problem(error))
    # Round-trip through JSON, so that the result matches a node's: lists instead of tuples, and
    # only strings as keys.
    data = json_text.decode(data if isinstance(data, bytes) else dumps(data))
    return Answer(0, code, data, data)


async def _outcome(engine: Engine, passes: JobPasses, operation: Operation) -> Outcome:
    match operation.name:
        case "Version":
            return 200, uring.__version__, None
        case "GetChecks":
            return await readiness.GetChecks(verbose=True).run(engine)
        case "GetJobs":
            asked = convert(operation.fields, GetJobs)
            return 200, await asked.run(engine, passes, operation.is_stale), None
        case "Batch":  # takes the JSON text, because a batch's limits apply to its encoded size
            return (
                200,
                await run_commands(engine, Limits(), operation.is_stale, operation.text),
                None,
            )
    shape: Any = TASKS[operation.name]
    # Convert a read's fields leniently, like a query string, in which numbers are strings.
    task: Task = (
        convert(operation.fields, shape) if operation.is_read else decode(operation.text, shape)
    )
    if isinstance(task, ReadingTask):
        return await task.run(engine, operation.is_stale)
    return await task.run(engine)
