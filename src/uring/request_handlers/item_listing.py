"""The request that lists the items of a set, one page at a time."""

from contextlib import suppress
from typing import Annotated, Any

from msgspec import Meta, Struct

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.records import KeyValue
from uring.core.recipes.assignments import NAME_BYTES_MAX, AssignmentKeys, placement
from uring.core.recipes.items import check_set_name
from uring.core.recipes.partitions import partition_number
from uring.errors import NotFound
from uring.request_handlers import kv
from uring.request_handlers.arguments import PAGE_BYTES, Count, Outcome, ReadingTask
from uring.request_handlers.assignments import item_view
from uring.request_handlers.named_sets import read_keys
from uring.request_handlers.partitions import KEYS_PER_READ, read_view
from uring.utils.batching import slices

ITEMS_PER_READ = 16
"""Even the largest items of one read take only about PAGE_BYTES."""


class ItemSearch(Struct, frozen=True):
    prefix: Annotated[str, Meta(max_length=NAME_BYTES_MAX)] = ""
    failing: bool = False
    limit: Count = 100
    """How many keys to examine.  They are in the order of a hash, so a prefix only filters them."""
    cursor: str = ""


class ListItems(ReadingTask, frozen=True):
    name: str
    search: ItemSearch

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys, search = AssignmentKeys(check_set_name(self.name)), self.search
        prefix = keys.errors if search.failing else keys.items
        query = kv.List(prefix, cursor=search.cursor, limit=search.limit).request()
        (page,) = await read(engine, query, stale=is_stale)
        names = ((keys.name_in(it.key.decode(errors="replace")), it) for it in page.items)
        found = [(name, it) for name, it in names if name and name.startswith(search.prefix)]
        if search.failing:
            items, last = await _read_failing(engine, keys, found, is_stale)
        else:
            items, last = await _read_errors(engine, keys, found, is_stale), None
        if last is None and page.more:
            last = page.items[-1]
        await _add_placements(engine, keys, items, is_stale)
        return 200, {"items": items, "cursor": last and kv.cursor_after(last.name)}, None


async def _read_errors(
    engine: Engine, keys: AssignmentKeys, found: list[tuple[str, KeyValue]], is_stale: bool
) -> list[dict[str, Any]]:
    items = []
    for batch in slices(found, KEYS_PER_READ):
        errors = await read_keys(engine, (keys.error(name) for name, _ in batch), is_stale)
        items += [item_view(*each, error) for each, error in zip(batch, errors, strict=True)]
    return items


async def _read_failing(
    engine: Engine, keys: AssignmentKeys, errors: list[tuple[str, KeyValue]], is_stale: bool
) -> tuple[list[dict[str, Any]], KeyValue | None]:
    """Return the items that have ``errors``, and the last error if their data fills the page."""
    items, size = [], 0
    for batch in slices(errors, ITEMS_PER_READ):
        found = await read_keys(engine, (keys.item(name) for name, _ in batch), is_stale)
        for (name, error), stored in zip(batch, found, strict=True):
            if stored is not None:
                items.append(item_view(name, stored, error))
                size += len(stored.value)
            if size >= PAGE_BYTES:
                return items, error
    return items, None


async def _add_placements(
    engine: Engine, keys: AssignmentKeys, items: list[dict[str, Any]], is_stale: bool
) -> None:
    partitions = None
    if items:
        with suppress(NotFound):  # no worker has started yet
            partitions = await read_view(engine, keys.partitions, is_stale)
    # A placement searches all workers' ranges, so look each partition up only once.
    places: dict[int, dict[str, Any]] = {}
    for item in items:
        number = partition_number(item["name"], partitions["count"] if partitions else 1)
        if number not in places:
            places[number] = placement(partitions, item["name"])
        item |= places[number]
