"""Reads a schedule's history, or removes the schedule, from any process."""

from __future__ import annotations

from uring.client.jobs.past_run import PastRun
from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, get_op
from uring.core.recipes.retry_and_crash_rules import outcome_of
from uring.core.recipes.schedules.history import all_keys, history_keys, past_attempts
from uring.core.recipes.schedules.keys import RUN, STATE
from uring.core.recipes.schedules.state import State, unknown_schedule
from uring.errors import Conflict


async def history(calls: KeyCalls, name: str) -> list[PastRun]:
    reads = [get_op(key) for key in (STATE + name, *history_keys(name))]
    stored, *items = (await calls.txn(then=reads, repeatable=True)).results
    state = State.decode(_existing(name, stored).value)
    attempts = past_attempts(state, [None if item is None else item.value for item in items])
    local = state.timetable.for_display
    return [
        PastRun(
            local(each.due),
            each.attempt,
            each.process,
            local(each.started),
            None if each.ended is None else (each.ended - each.started) / 1000,
            each.error,
            each.traceback,
            outcome_of(each.error, each.is_skipped),
        )
        for each in attempts
    ]


async def remove(calls: KeyCalls, name: str) -> None:
    deletes = [delete_op(key) for key in all_keys(name)]
    done = await calls.txn([compare(RUN + name, "created", 0)], deletes)
    if not done.succeeded:
        raise Conflict(f"the schedule {name!r} is running now; stop its processes first")
    _existing(name, done.results[0])


def _existing(name: str, item: Item | None) -> Item:
    if item is None:
        raise unknown_schedule(name)
    return item
