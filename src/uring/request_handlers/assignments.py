"""Requests that add, remove or count the items of a set, or look up one item's owner."""

from typing import Any

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Txn
from uring.core.keyspace.records import KeyValue
from uring.core.recipes import partitions
from uring.core.recipes.assignments import AssignmentKeys, Failure, ItemRecord, placement
from uring.core.recipes.items import add_item, check_set_name, remove_item
from uring.core.recipes.transactions import Transaction
from uring.errors import NotFound
from uring.request_handlers.arguments import Outcome, ReadingTask
from uring.request_handlers.kv import Comparison, Fence, Repeatable, comparison_failed
from uring.request_handlers.named_sets import count_prefix, read_keys
from uring.request_handlers.partitions import read_view_for_key
from uring.request_handlers.recipe_transactions import as_command


class _ItemChange(Repeatable, frozen=True, kw_only=True):
    """A change that is made only if the caller's comparisons hold."""

    compare: Fence = []

    def transaction(self) -> Transaction:
        raise NotImplementedError

    def changed(self, succeeded: bool) -> Outcome:
        raise NotImplementedError

    def command(self) -> Txn:
        txn = as_command(self.transaction())
        # It is nested, because adding an item writes in the branch for failed comparisons.
        return Txn(tuple(map(Comparison.request, self.compare)), (txn,)) if self.compare else txn

    def outcome(self, result: Any) -> Outcome:
        if not self.compare:
            return self.changed(result.succeeded)
        if not result.succeeded:
            return 412, None, comparison_failed()
        return self.changed(result.results[0].succeeded)


class AddItem(_ItemChange, frozen=True):
    name: str
    item: str
    data: Any

    def transaction(self) -> Transaction:
        return add_item(AssignmentKeys(check_set_name(self.name)), self.item, self.data)

    def changed(self, succeeded: bool) -> Outcome:
        return 200, {"name": self.item, "changed": not succeeded}, None


class RemoveItem(_ItemChange, frozen=True):
    name: str
    item: str

    def transaction(self) -> Transaction:
        return remove_item(AssignmentKeys(check_set_name(self.name)), self.item)

    def changed(self, succeeded: bool) -> Outcome:
        if not succeeded:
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
        workers = await read_view_for_key(engine, keys.partitions, self.item, is_stale)
        return 200, item_view(self.item, stored, error) | placement(workers, self.item), None


def item_view(name: str, stored: KeyValue, error: KeyValue | None) -> dict[str, Any]:
    record, failure = ItemRecord.decode(stored.value), Failure.of(error)
    return {"name": name, "data": record and record.data, "error": failure and failure.error}


def counted_prefixes(name: str) -> tuple[str, str, str]:
    """Return the prefixes of a set's items, errors and workers."""
    keys = AssignmentKeys(name)
    return keys.items, keys.errors, partitions.PartitionKeys(keys.partitions).workers


async def count_items(engine: Engine, name: str, is_stale: bool) -> dict[str, Any]:
    counts = map(count_prefix, counted_prefixes(name))
    items, errors, workers = await read(engine, *counts, stale=is_stale)
    if not items.count:
        raise NotFound(f"the set {name!r} has no items")
    return {
        "name": name,
        "items": items.count,
        "failing": errors.count,
        "workers": workers.count,
        "counting": items.more or errors.more,
    }
