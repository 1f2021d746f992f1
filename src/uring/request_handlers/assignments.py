"""Requests that add, remove or count the items of a set, or look up one item's owner."""

from __future__ import annotations

from typing import Any

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Txn, TxnResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes import partitions
from uring.core.recipes.assignments import AssignmentKeys, Failure, ItemRecord, placement
from uring.core.recipes.items import add_item, check_set_name, remove_item
from uring.errors import NotFound
from uring.request_handlers.arguments import Outcome, ReadingTask
from uring.request_handlers.kv import Repeatable
from uring.request_handlers.named_sets import read_keys
from uring.request_handlers.partitions import read_view_for_key
from uring.request_handlers.recipe_transactions import as_command


class AddItem(Repeatable, frozen=True):
    name: str
    item: str
    data: Any

    def command(self) -> Txn:
        keys = AssignmentKeys(check_set_name(self.name))
        return as_command(add_item(keys, self.item, self.data))

    def outcome(self, result: TxnResult) -> Outcome:
        return 200, {"name": self.item, "changed": not result.succeeded}, None


class RemoveItem(Repeatable, frozen=True):
    name: str
    item: str

    def command(self) -> Txn:
        return as_command(remove_item(AssignmentKeys(check_set_name(self.name)), self.item))

    def outcome(self, result: TxnResult) -> Outcome:
        if not result.succeeded:
            return 404, None, _no_item(self.name, self.item)
        return 200, {"name": self.item}, None


def _no_item(name: str, item: str) -> NotFound:
    return NotFound(f"the set {name!r} has no item {item!r}")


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
            raise _no_item(self.name, self.item)
        record = ItemRecord.decode(stored.value)
        failure = Failure.of(error)
        workers = await read_view_for_key(engine, keys.partitions, self.item, is_stale)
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
