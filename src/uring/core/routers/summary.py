"""Describes routers for operators: their workers, how many keys each owns, and their figures.

Summaries never read the records of keys, of which each worker can have thousands.
"""

import time
from collections.abc import Sequence
from typing import Any, NamedTuple, TypedDict

from msgspec.structs import replace

from uring.core.diagnosis.routers import routing_notices
from uring.core.diagnosis.routing_figures import (
    FEW_WORKERS,
    TotalFigures,
    WorkerFigures,
    total_figures,
    worker_figures,
)
from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes import routers
from uring.core.routers.key_counts import count_keys
from uring.core.routers.reports import ReportFolder, read_folders
from uring.core.routers.workers import WORKERS_MAX, WorkerView, views_of, workers_range
from uring.utils.batching import slices

ROUTERS_MAX = 200
_ROUTERS_PER_READ = 10


class CountedWorker(WorkerView):
    keys: int | None
    """None if the lease has just ended, or has keys that the token may not read."""
    routing: WorkerFigures | None


class Summary(TypedDict):
    name: str
    workers: list[CountedWorker]
    complete: bool
    """False if there are more workers."""
    routing: TotalFigures | None
    routing_unchecked: str
    """Why some of the workers' reports may not have been read."""
    notices: list[dict[str, Any]]


class _Router(NamedTuple):
    """A router's workers and their key counts, without their reports."""

    name: str
    workers: list[WorkerView]
    key_counts: dict[int, int]
    is_complete: bool


async def read_all(
    engine: Engine, prefixes: Sequence[str], stale: bool
) -> tuple[list[Summary], bool]:
    """Return the routers that have workers, and whether nothing was left out.

    ``prefixes`` are those of the token, which gets the routers that it may read whole.
    """
    names, has_all_names = await _read_names(engine, prefixes or ("",), stale)
    found = await _read_routers(engine, names, stale)
    is_complete = has_all_names and len(found) == len(names) and all(it.is_complete for it in found)
    return await _summarize_all(engine, [each for each in found if each.workers]), is_complete


async def read_one(engine: Engine, name: str, stale: bool) -> Summary:
    (summary,) = await _summarize_all(engine, await _read_routers(engine, [name], stale))
    return summary


async def _read_names(
    engine: Engine, prefixes: Sequence[str], stale: bool
) -> tuple[list[str], bool]:
    """Return the names of the routers under the token's prefixes, and whether those are all."""
    folders = set[str]()
    is_complete = True
    narrowed = {routers.PREFIX if routers.PREFIX.startswith(it) else it for it in prefixes}
    for prefix in narrowed:
        if not prefix.startswith(routers.PREFIX):
            continue
        if "/" in prefix.removeprefix(routers.PREFIX):  # it names one router, or a part of one
            folders.add(prefix)
            continue
        query = prefix_range(prefix, limit=ROUTERS_MAX)
        query = replace(query, keys_only=True, delimiter=b"/", prefix=len(query.key))
        (found,) = await read(engine, query, stale=stale)
        folders.update(each[1:].decode(errors="surrogateescape") for each in found.folders)
        is_complete &= not found.more
    # Applications may store unrelated keys under the same prefix.
    names = (each[len(routers.PREFIX) : -1] for each in folders if each.endswith("/"))
    return sorted(each for each in names if routers.name_problem(each) is None), is_complete


async def _read_routers(engine: Engine, names: Sequence[str], stale: bool) -> list[_Router]:
    """The result ends with the router that brings its workers to WORKERS_MAX."""
    found: list[_Router] = []
    for batch in slices(names, _ROUTERS_PER_READ):
        pages = await read(engine, *map(workers_range, batch), stale=stale)
        for name, page in zip(batch, pages, strict=True):
            if sum(len(each.workers) for each in found) >= WORKERS_MAX:
                return found
            found.append(await _read_router(engine, name, page, stale))
    return found


async def _read_router(engine: Engine, name: str, page: RangeResult, stale: bool) -> _Router:
    workers = views_of(page)
    counts = await count_keys(engine, name, [each["lease"] for each in workers], stale)
    return _Router(name, workers, counts, not page.more)


async def _summarize_all(engine: Engine, found: Sequence[_Router]) -> list[Summary]:
    folders = await read_folders(engine, (routers.reports_prefix(each.name) for each in found))
    is_large = sum(len(each.by_lease) for each in folders) > FEW_WORKERS
    return await compute(
        engine, lambda: list(map(_summarize, found, folders, strict=False)), is_large
    )


def _summarize(router: _Router, reports: ReportFolder) -> Summary:
    now = time.time()
    workers: list[CountedWorker] = [
        {
            **each,
            "keys": router.key_counts.get(each["lease"]),
            "routing": worker_figures(reports.by_lease.get(each["lease"]), now),
        }
        for each in router.workers
    ]
    summary: Summary = {
        "name": router.name,
        "workers": workers,
        "complete": router.is_complete,
        "routing": total_figures({"workers": workers}),
        "routing_unchecked": reports.unchecked,
        "notices": [],
    }
    summary["notices"] += (each.json() for each in routing_notices("router", summary))
    return summary
