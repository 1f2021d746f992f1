"""Requests that count the items in each assignment set, or look up one item's owner."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes import partitions
from uring.core.recipes.assignments import AssignmentKeys, Failure, ItemRecord, placement
from uring.errors import NotFound
from uring.request_handlers.arguments import Outcome, ReadingTask
from uring.request_handlers.named_sets import read_keys
from uring.request_handlers.partitions import GetPartitions


class GetAssignments(ReadingTask, frozen=True):
    name: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        return 200, await count_items(engine, self.name, is_stale), None


class GetAssignment(ReadingTask, frozen=True):
    name: str
    item: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys = AssignmentKeys(self.name)
        wanted = keys.item(self.item), keys.error(self.item)
        stored, error = await read_keys(engine, wanted, is_stale)
        if stored is None:
            raise NotFound(f"the set {self.name!r} has no item {self.item!r}")
        record = ItemRecord.decode(stored.value)
        failure = Failure.of(error)
        workers: Any = None
        with suppress(NotFound):
            _, workers, _ = await GetPartitions(keys.partitions).run(engine, is_stale)
        view = {
            "name": self.item,
            "data": record and record.data,
            "error": failure and failure.error,
        }
        return 200, view | placement(workers, self.item), None


def counted_prefixes(name: str) -> tuple[str, str, str]:
    """Return the prefixes of a set's items, errors and workers."""
    keys = AssignmentKeys(name)
    return keys.items, keys.errors, partitions.PartitionKeys(keys.partitions).workers


async def count_items(engine: Engine, name: str, is_stale: bool) -> dict[str, Any]:
    counts = (prefix_range(each, count_only=True) for each in counted_prefixes(name))
    items, errors, workers = await read(engine, *counts, stale=is_stale)
    if not items.count:
        raise NotFound(f"the set {name!r} has no items")
    return {"name": name, "items": items.count, "failing": errors.count, "workers": workers.count}
