"""Tells a worker that it is idle because a newer worker has the same name."""

import msgspec

from uring.client.context import Context
from uring.client.problems import Problem
from uring.client.results import Item
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.partitions import PartitionKeys

IDLE_SECONDS = 2.0
"""How long a worker is idle before it looks for the reason.  A new one gets partitions sooner."""


class _Worker(msgspec.Struct):
    name: str = ""
    weight: int = 1
    host: str = "unknown"
    pid: int = 0


async def report_namesake(
    context: Context, keys: PartitionKeys, worker_id: int, name: str, problem: Problem
) -> None:
    """Report ``problem`` whenever a newer worker replaces this one.  Runs until cancelled."""
    await context.runtime.sleep(IDLE_SECONDS)
    namesakes: dict[str, _Worker] = {}
    try:
        async with FollowedKeys(context, keys.workers, raises="never") as changes:
            async for workers, changed in changes:
                for key in changed:
                    namesakes.pop(key, None)
                    if (
                        (worker := _decode(workers.get(key)))
                        and worker.name == name
                        and worker.weight
                    ):
                        namesakes[key] = worker
                own = workers.get(f"{keys.workers}{worker_id}")
                newer = (key for key in namesakes if own and workers[key].created > own.created)
                other = next((namesakes[key] for key in newer), None)
                if other is None:
                    problem.resolve()
                else:
                    process = f"host {other.host or 'unknown'}, process {other.pid or 'unknown'}"
                    problem.report(
                        f"is idle, because a newer worker ({process}) has the same name {name!r}; "
                        "give each worker its own name"
                    )
    finally:
        problem.withdraw()


def _decode(item: Item | None) -> _Worker | None:
    try:
        return None if item is None else msgspec.json.decode(item.value, type=_Worker)
    except msgspec.MsgspecError, UnicodeDecodeError:  # the keeper ignores it too
        return None
