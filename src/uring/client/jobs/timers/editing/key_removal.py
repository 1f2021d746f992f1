"""Removes the concurrency keys from a set's timers, so workers older than 0.6 can run them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from attrs import frozen
from msgspec.structs import replace

from uring.client.calls.keys import KeyCalls, read_pages
from uring.client.errors import InvalidValue
from uring.client.jobs.time_arguments import now_ms
from uring.client.jobs.timers.editing.changes import BULK_BATCH, TimerUpdate, change_timers
from uring.client.results import Item
from uring.client.transactions import compare, delete_op
from uring.core.recipes.timers import ClaimInfo, Record, TimerKeys

if TYPE_CHECKING:
    from uring.client.context import Context


@frozen
class _KeyRemoval(TimerUpdate):
    """A change that removes a timer's concurrency key.

    A running timer keeps its concurrency slot until the run ends.  Only then is the timer added to
    the index of due times.
    """

    def applied_to(self, old: Record | None, claim: ClaimInfo | None) -> Record | None:
        return old and replace(old, concurrency_key=None)


async def remove_keys(context: Context, keys: TimerKeys) -> int:
    """Remove the concurrency key from every timer in a set, and return how many had one.

    Each timer is changed atomically, so it is safe to call this function again after an error.
    """
    calls = context.calls
    count = 0
    async for page in read_pages(calls, keys.timer, BULK_BATCH):
        removals = [
            _KeyRemoval(item.key.removeprefix(keys.timer), None)
            for item in page.items
            if (record := Record.of(item)) and record.concurrency_key is not None
        ]
        done = await change_timers(calls, keys, removals, now_ms(context))
        count += sum(each.stored != each.before for each in done)
    async for item in calls.keys(keys.keyed.by_time):
        with suppress(InvalidValue):  # ignore a malformed key
            await _delete_if_stale(calls, keys, item)
    return count


async def _delete_if_stale(calls: KeyCalls, keys: TimerKeys, entry: Item) -> None:
    """Delete a timer's keyed index entries if it no longer exists or has no concurrency key.

    A process older than 0.6 leaves such entries behind when it sets or cancels a timer.
    """
    position = keys.keyed.parse_entry(entry.key)
    timer = await calls.look(keys.timer + position.name)
    record = Record.of(timer)
    if timer is None or (record is not None and record.concurrency_key is None):
        is_same = compare(keys.timer + position.name, "revision", timer.revision if timer else 0)
        await calls.txn([is_same], [delete_op(key) for key in keys.keyed.entry_keys(position)])
