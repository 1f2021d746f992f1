"""Reads the keys with which a router's workers register, for operators."""

import time
from typing import TypedDict

from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import KeyValue
from uring.core.recipes import routers
from uring.core.recipes.locks import is_lock_key

WORKERS_MAX = 1000
TEXT_LENGTH = 300
_WORKERS_BYTES = 512 << 10


class WorkerView(TypedDict):
    process: str
    address: str
    lease: int
    max_keys: int
    stopping: bool
    """Also true during a drain."""
    drain_left: int | None
    tag: str


def workers_range(name: str) -> Range:
    return prefix_range(routers.workers_prefix(name), limit=WORKERS_MAX, size=_WORKERS_BYTES)


def views_of(page: RangeResult) -> list[WorkerView]:
    """Return the workers in the order of their processes.  Other keys are left out."""
    return sorted(filter(None, map(_view, page.items)), key=lambda each: each["process"])


def _view(item: KeyValue) -> WorkerView | None:
    """Any program can write the key, so its texts and numbers are limited here."""
    worker = routers.Worker.of(item) if is_lock_key(item.key, item.lease) else None
    if worker is None:
        return None
    return {
        "process": worker.process[:TEXT_LENGTH],
        "address": worker.address[:TEXT_LENGTH],
        "lease": item.lease,
        "max_keys": max(0, min(worker.max_keys, routers.KEYS_MAX)),
        "stopping": worker.is_stopping,
        "drain_left": worker.drain_left(time.time()),
        "tag": "" if worker.has_digests else worker.tag,
    }
