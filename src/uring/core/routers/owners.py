"""Tells an operator which worker owns a router's key or session."""

import re
from typing import TypedDict

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes import routers
from uring.core.recipes.locks import lock_key
from uring.core.routers.workers import TEXT_LENGTH, WorkerView, views_of, workers_range
from uring.errors import NotFound


class Owner(TypedDict):
    key: str
    token: int
    """0 for a session, which has no record."""
    process: str
    worker: WorkerView | None
    """None if no running worker has the record's lease, as after a restore."""


async def read_owner(engine: Engine, name: str, key: str, stale: bool) -> Owner:
    """If the router stores only the key's digest, the result has that in place of the key."""
    for form in routers.digest_of(key), key:
        (found,) = await read(engine, _single(routers.record_of(name, form)), stale=stale)
        if found.items:
            return await _read_record_owner(engine, name, form, found.items[0], stale)
    return await _read_session_owner(engine, name, key, stale)


async def _read_record_owner(
    engine: Engine, name: str, key: str, record: KeyValue, stale: bool
) -> Owner:
    worker_key = lock_key(routers.workers_prefix(name).removesuffix("/"), record.lease)
    (found,) = await read(engine, _single(worker_key), stale=stale)
    worker = next(iter(views_of(found)), None)
    process = worker["process"] if worker else record.value[:TEXT_LENGTH].decode(errors="replace")
    return {"key": key, "token": record.mod_revision, "process": process, "worker": worker}


async def _read_session_owner(engine: Engine, name: str, key: str, stale: bool) -> Owner:
    """A session has no record, but its value begins with its worker's tag."""
    tag = key.partition(".")[0]
    if re.fullmatch(routers.TAG_PATTERN, tag):
        (page,) = await read(engine, workers_range(name), stale=stale)
        for worker in views_of(page):
            if worker["tag"] == tag:
                return {"key": key, "token": 0, "process": worker["process"], "worker": worker}
    raise NotFound(
        f"no worker of the router {name!r} owns this key; for a SessionRouter, pass the "
        "value of its cookie or header; for a RingRouter, use: uring ring owner"
    )


def _single(key: str) -> Range:
    return Range(CLIENT + key.encode())
