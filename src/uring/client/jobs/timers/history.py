"""Reads the history of timers, stores its retention period, and deletes expired entries."""

from __future__ import annotations

from contextlib import suppress
from itertools import takewhile
from typing import TYPE_CHECKING

import msgspec

from uring.client.errors import InvalidValue
from uring.client.jobs.past_run import PastRun
from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.recipes.due_times import Timetable
from uring.recipes.timer_history import Event, History, SetOptions, keep_of
from uring.recipes.timers import Keys

if TYPE_CHECKING:
    from uring.client.context import Context

BATCH = 60
"""The number of timers whose history is deleted in one transaction."""


async def store_keep(context: Context, keys: Keys, keep: int | None) -> None:
    """Store the set's ``keep`` option, unless this client has already stored the same value."""
    known = context.state.shared(SetOptions)
    if keep is not None and known.get(keys.options) != (options := SetOptions(keep)):
        key, value = keys.options, options.encode()
        await context.calls.txn([compare(key, "value", value)], [], [put_op(key, value)])
        known[keys.options] = options


async def read_history(calls: KeyCalls, keys: Keys, name: str, now: int) -> list[PastRun]:
    reads = [get_op(keys.options), get_op(keys.history + name)]
    options, stored = (await calls.txn(then=reads, repeatable=True)).results
    history, keep = History.of(stored) or History(), keep_of(options)
    return [_as_past_run(each) for each in history.since(now - keep)] if keep else []


def _as_past_run(event: Event) -> PastRun:
    local, data = Timetable(None, None, event.zone).for_display, None
    with suppress(msgspec.DecodeError, RecursionError):
        data = msgspec.json.decode(event.data)
    return PastRun(
        local(event.due),
        event.attempt,
        event.process,
        local(event.started),
        None if event.duration is None else event.duration / 1000,
        event.error,
        event.traceback,
        event.outcome,
        data,
    )


async def delete_expired(calls: KeyCalls, keys: Keys, before: int) -> int | None:
    """Delete one batch of histories whose last event is older than ``before``.

    Returns the oldest time found in the expiry index, or None if the index is empty.
    """
    index = {
        item.key: _parse(keys, item) for item in (await calls.page(keys.expiry, None, BATCH)).items
    }
    expired = list(takewhile(lambda key: index[key][0] < before, index))
    if expired:
        reads = [get_op(keys.history + name) for name in {index[key][1]: None for key in expired}]
        found = (await calls.txn(then=reads, repeatable=True)).results
        old = [it for it in found if it and (History.of(it) or History()).time < before]
        is_same = [compare(each.key, "revision", each.revision) for each in old]
        await calls.txn(is_same, [delete_op(key) for key in (*expired, *(it.key for it in old))])
    return min((time for time, _ in index.values()), default=None)


def _parse(keys: Keys, item: Item) -> tuple[int, str]:
    with suppress(InvalidValue):
        return keys.parse_due(item.key, keys.expiry)
    return 0, ""
