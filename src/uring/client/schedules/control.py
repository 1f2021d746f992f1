"""Reads and changes a schedule from any process, whether or not that runs it."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from attrs import evolve, frozen

from uring.client.key_calls import KeyCalls
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.errors import Conflict, NotFound
from uring.recipes.schedules.keys import HISTORY_LENGTH, RUN, STATE, history_key
from uring.recipes.schedules.state import State, decode_attempt, encode


@frozen
class PastRun:
    """One attempt in the history of a schedule."""

    due: datetime
    attempt: int
    process: str
    started: datetime
    duration: float | None
    """In seconds; None if the attempt was interrupted."""
    error: str | None


async def history(calls: KeyCalls, name: str) -> list[PastRun]:
    """Return the last attempts that have ended, the newest first.  Raises NotFound."""
    slots = [get_op(history_key(name, slot)) for slot in range(HISTORY_LENGTH)]
    stored, *items = (await calls.txn(then=[get_op(STATE + name), *slots], repeatable=True)).results
    state = State.decode(_existing(name, stored).value)
    newest_first = (items[(state.count - back) % HISTORY_LENGTH] for back in range(HISTORY_LENGTH))
    attempts = [decode_attempt(item.value) for item in newest_first if item is not None]
    if state.current is not None and state.current.ended is None and len(attempts) == len(items):
        del attempts[0]  # the key of the running attempt still has the oldest one
    local = state.timetable.as_datetime
    return [
        PastRun(
            local(each.due),
            each.attempt,
            each.process,
            local(each.started),
            None if each.ended is None else (each.ended - each.started) / 1000,
            each.error,
        )
        for each in attempts
    ]


async def pause(calls: KeyCalls, name: str) -> None:
    """Start no more runs.  Raises NotFound."""
    await _change(calls, name, lambda state: evolve(state, paused=True))


async def resume(calls: KeyCalls, name: str, now: int) -> None:
    """Continue with the first due time after ``now``.  Raises NotFound."""

    def resumed(state: State) -> State:
        return evolve(state.skip_until(now), paused=False) if state.paused else state

    await _change(calls, name, resumed)


async def trigger(calls: KeyCalls, name: str, now: int) -> None:
    """Ask for an additional run, unless one is waiting already.  Raises NotFound."""
    await _change(calls, name, lambda state: evolve(state, requested=state.requested or now))


async def remove(calls: KeyCalls, name: str) -> None:
    """Delete the state and the history.  Raises NotFound, or Conflict during a run."""
    keys = [STATE + name, *(history_key(name, slot) for slot in range(HISTORY_LENGTH))]
    done = await calls.txn([compare(RUN + name, "created", 0)], [delete_op(key) for key in keys])
    if not done.succeeded:
        raise Conflict(f"the schedule {name!r} is running now; stop its processes first")
    _existing(name, done.results[0])


async def _change(calls: KeyCalls, name: str, change: Callable[[State], State]) -> None:
    key = STATE + name
    item = await calls.get(key, detail=True)
    while True:
        item = _existing(name, item)
        put = put_op(key, encode(change(State.decode(item.value))))
        done = await calls.txn([compare(key, "revision", item.revision)], [put], [get_op(key)])
        if done.succeeded:
            return
        item = done.results[0]


def _existing(name: str, item: Item | None) -> Item:
    if item is None:
        raise NotFound(f"there is no schedule {name!r}; the first process that runs it creates it")
    return item
