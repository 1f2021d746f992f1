"""Builds the outbox rows for adding and removing assignment items, and applies them to the cluster.

An item's row is encoded like a timer's row, so that items can reuse the code that merges, orders
and deduplicates timer rows.  The ``data`` field holds the item's stored value, and the other timer
fields hold placeholders.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from uring.client import Item, compare, delete_op, get_op, put_op
from uring.client.calls.keys import KeyCalls, tries_of
from uring.client.internal import context_of, data_type_of
from uring.client.jobs.timers.editing.changes import Changed
from uring.client.wrappers import core_of
from uring.core.recipes.assignments import AssignmentKeys
from uring.core.recipes.items import check_item_name, encode_item
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.jobs.timer_store import CHARACTERS_MAX, OPERATIONS_MAX
from uring.core.recipes.jobs.timers import Record
from uring.core.recipes.transactions import holds
from uring.integrations.sql.backend import quoted
from uring.integrations.sql.item_backend import outbox_name
from uring.integrations.sql.outbox_table import Row, timer_digest

_NO_TIMETABLE = Timetable(None, None, "UTC")
_BATCH_ITEMS = OPERATIONS_MAX // 3
"""The maximum number of items per cluster transaction.

Each item needs up to three operations and three comparisons.
"""


def rows_to_add(assignments: Any, name: str, data: Any) -> list[Row]:
    """Return the outbox rows that add the item ``name`` to a set.

    ``assignments`` is an Assignments object from the blocking or asyncio client.
    """
    return [_row(assignments, name, encode_item(data_type_of(assignments).to_json(data)))]


def rows_to_remove(assignments: Any, name: str) -> list[Row]:
    return [_row(assignments, name, None)]


def _row(assignments: Any, name: str, value: str | None) -> Row:
    set_name = outbox_name(core_of(assignments).name)
    runtime = context_of(assignments).runtime
    change_id = runtime.random_bytes(16).hex()
    now = int(runtime.wall_time() * 1000)
    record = None
    if value is not None:
        record = Record(change_id, now, now, _NO_TIMETABLE, data=msgspec.Raw(value)).encode()
    return Row(
        digest=timer_digest(set_name, check_item_name(name)),
        change_id=change_id,
        timers=quoted(set_name),
        name=quoted(name),
        record=record,
        replaces=True,
        keep=None,
        called=now,
        committed=now,
    )


async def change_items(
    calls: KeyCalls, keys: AssignmentKeys, changes: Sequence[TimerChange]
) -> list[Changed]:
    """Apply each change whose conditions hold.  Each change must be for a different item."""
    results: dict[str, Changed] = {}
    queue = deque(changes)
    while queue:
        results |= await _apply(calls, keys, _take_batch(queue))
    return [results[each.name] for each in changes]


def _take_batch(queue: deque[TimerChange]) -> list[TimerChange]:
    batch: list[TimerChange] = []
    characters = 0
    while queue and len(batch) < _BATCH_ITEMS:
        change = queue[0]
        characters += len(_value(change) or "") + 5 * len(change.name.encode())
        characters += len(str((change.conditions, change.also)))
        if batch and characters > CHARACTERS_MAX:
            break
        batch.append(queue.popleft())
    return batch


async def _apply(
    calls: KeyCalls, keys: AssignmentKeys, batch: Sequence[TimerChange]
) -> dict[str, Changed]:
    """Apply ``batch`` in one cluster transaction, and return the result for each item by name.

    To save a round trip, the first attempt assumes that the items being added do not exist yet.  A
    failed transaction returns the items' current values.  The next attempt then leaves out the
    changes whose conditions those values do not meet.
    """
    tries = tries_of(calls, f"the item {batch[0].name!r}")
    results = {each.name: Changed(False, False, None, None) for each in batch}
    found: dict[str, Item] = {}
    while batch:
        comparisons = [it for each in batch for it in _comparisons(keys, each, found)]
        writes = [it for each in batch for it in _writes(keys, each, found)]
        reads = [get_op(key) for key in dict.fromkeys(each["key"] for each in comparisons)]
        done = await next(tries).txn(comparisons, writes, reads)
        if done.succeeded:
            applied = Changed(True, False, None, None, done.revision)
            return results | {each.name: applied for each in batch}
        found = {item.key: item for item in done.results if item is not None}
        batch = [
            each for each in batch if all(holds(it, found.get(it["key"])) for it in each.conditions)
        ]
    return results


def _comparisons(
    keys: AssignmentKeys, change: TimerChange, found: Mapping[str, Item]
) -> list[dict[str, Any]]:
    if change.is_cancellation:
        return [*change.conditions]
    key = keys.item(change.name)
    return [
        *change.conditions,
        compare(key, "revision", found[key].revision if key in found else 0),
    ]


def _writes(
    keys: AssignmentKeys, change: TimerChange, found: Mapping[str, Item]
) -> list[dict[str, Any]]:
    key = keys.item(change.name)
    value = _value(change)
    # Do not rewrite an unchanged item, because any write restarts the item's handler.  An item that
    # was removed and added again does count as changed.
    if key in found and found[key].value == value and not change.resets:
        return [*change.also]
    write = delete_op(key) if value is None else put_op(key, value)
    return [write, delete_op(keys.error(change.name)), *change.also]


def _value(change: TimerChange) -> str | None:
    return None if change.record is None else bytes(change.record.data).decode()
