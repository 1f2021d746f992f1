"""Describes routers for operators: their workers, how many keys each owns, and a key's owner.

Summaries never read the records of keys, of which each worker can have thousands.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from typing import TypedDict

from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import GetLease, GetLeases, Range, RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes import routers
from uring.core.recipes.locks import is_lock_key, lock_key
from uring.errors import Forbidden, NotFound
from uring.utils.batching import batched

ROUTERS_MAX = 200
WORKERS_MAX = 1000
"""A listing ends with the router that reaches this many workers."""
_ROUTERS_PER_READ = 10
_LEASES_PER_READ = 100
_WORKERS_BYTES = 512 << 10
_TEXT_LENGTH = 300


class WorkerView(TypedDict):
    process: str
    address: str
    lease: int
    max_keys: int
    stopping: bool
    """Also true during a drain."""
    drain_left: int | None
    tag: str


class CountedWorker(WorkerView):
    keys: int | None
    """None if the lease has just ended, or has keys that the token may not read."""


class Summary(TypedDict):
    name: str
    workers: list[CountedWorker]
    complete: bool
    """False if there are more workers."""


class Owner(TypedDict):
    key: str
    token: int
    """0 for a session, which has no record."""
    process: str
    worker: WorkerView | None
    """None if no running worker has the record's lease, as after a restore."""


async def read_all(
    engine: Engine, prefixes: Sequence[str], stale: bool
) -> tuple[list[Summary], bool]:
    """Return the routers that have workers, and whether nothing was left out.

    ``prefixes`` are those of the token, which gets the routers that it may read whole.
    """
    names, is_complete = await _read_names(engine, prefixes or ("",), stale)
    summaries: list[Summary] = []
    for batch in batched(names, _ROUTERS_PER_READ):
        pages = await read(engine, *map(_workers_range, batch), stale=stale)
        for name, page in zip(batch, pages, strict=True):
            if sum(len(each["workers"]) for each in summaries) >= WORKERS_MAX:
                return summaries, False
            summary = await _summarize(engine, name, page, stale)
            is_complete &= summary["complete"]
            if summary["workers"]:
                summaries.append(summary)
    return summaries, is_complete


async def read_one(engine: Engine, name: str, stale: bool) -> Summary:
    (page,) = await read(engine, _workers_range(name), stale=stale)
    return await _summarize(engine, name, page, stale)


async def read_owner(engine: Engine, name: str, key: str, stale: bool) -> Owner:
    (found,) = await read(engine, _single(routers.record_of(name, key)), stale=stale)
    if not found.items:
        return await _read_session_owner(engine, name, key, stale)
    (record,) = found.items
    worker_key = lock_key(routers.workers_prefix(name).removesuffix("/"), record.lease)
    (found,) = await read(engine, _single(worker_key), stale=stale)
    worker = _view(found.items[0]) if found.items else None
    process = worker["process"] if worker else record.value[:_TEXT_LENGTH].decode(errors="replace")
    return {"key": key, "token": record.mod_revision, "process": process, "worker": worker}


async def _read_session_owner(engine: Engine, name: str, key: str, stale: bool) -> Owner:
    tag = key.partition(".")[0]
    if re.fullmatch(routers.TAG_PATTERN, tag):
        (page,) = await read(engine, _workers_range(name), stale=stale)
        for worker in filter(None, map(_view, page.items)):
            if worker["tag"] == tag:
                return {"key": key, "token": 0, "process": worker["process"], "worker": worker}
    raise NotFound(
        f"no worker of the router {name!r} owns the key {key!r}; for a SessionRouter, pass the "
        "value of its cookie or header; for a RingRouter, use: uring ring owner"
    )


def _single(key: str) -> Range:
    return Range(CLIENT + key.encode())


def _workers_range(name: str) -> Range:
    return prefix_range(routers.workers_prefix(name), limit=WORKERS_MAX, size=_WORKERS_BYTES)


async def _read_names(
    engine: Engine, prefixes: Sequence[str], stale: bool
) -> tuple[list[str], bool]:
    folders = set[str]()
    is_complete = True
    for prefix in {routers.PREFIX if routers.PREFIX.startswith(it) else it for it in prefixes}:
        if not prefix.startswith(routers.PREFIX):
            continue
        if "/" in prefix.removeprefix(routers.PREFIX):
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


async def _summarize(engine: Engine, name: str, page: RangeResult, stale: bool) -> Summary:
    views = sorted(filter(None, map(_view, page.items)), key=lambda each: each["process"])
    counts = await _count_keys(engine, [each["lease"] for each in views], stale)
    workers: list[CountedWorker] = [{**each, "keys": counts.get(each["lease"])} for each in views]
    return {"name": name, "workers": workers, "complete": not page.more}


def _view(item: KeyValue) -> WorkerView | None:
    worker = routers.Worker.of(item) if is_lock_key(item.key, item.lease) else None
    if worker is None:
        return None
    return {
        "process": worker.process[:_TEXT_LENGTH],
        "address": worker.address[:_TEXT_LENGTH],
        "lease": item.lease,
        "max_keys": max(0, min(worker.max_keys, routers.KEYS_MAX)),
        "stopping": worker.is_stopping,
        "drain_left": worker.drain_left(time.time()),
        "tag": worker.tag,
    }


async def _count_keys(engine: Engine, leases: Sequence[int], stale: bool) -> dict[int, int]:
    """Return the number of keys on each lease, without the worker's own key."""
    counts = {}
    if engine.is_remote:  # etcd has no count, and its listing of leases cannot be paged
        for lease in leases:
            try:
                ((_, names),) = await read(engine, GetLease(lease), stale=stale)
            except Forbidden:
                continue
            counts[lease] = len(names)
    else:  # a listing has the count, and reads only a lease's first few keys
        for batch in batched(leases, _LEASES_PER_READ):
            pages = await read(engine, *(GetLeases(each - 1, 1) for each in batch), stale=stale)
            counts |= {each.lease.id: each.key_count for page in pages for each in page.items}
    return {lease: count - 1 for lease, count in counts.items() if count}
