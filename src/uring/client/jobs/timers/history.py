"""Reads the history of timers, and stores its retention period."""

from contextlib import suppress

import msgspec

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.jobs.past_run import PastRun
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.timer_history import Event, History, SetOptions, keep_of
from uring.core.recipes.jobs.timers import TimerKeys
from uring.core.recipes.transactions import compare, delete_op, get_op, put_op
from uring.errors import DiskFull


async def store_keep(context: Context, keys: TimerKeys, keep: int | None) -> None:
    """Store the set's ``keep`` option, unless this client has already stored the same value."""
    known = context.state.shared(SetOptions)
    place = keys.options, context.transport.cluster.generation
    if keep is not None and known.get(place) != (options := SetOptions(keep)):
        key = keys.options
        value = options.encode()
        try:
            await context.calls.txn([compare(key, "value", value)], [], [put_op(key, value)])
        # A full cluster must not prevent the caller from cancelling a timer.  The next call tries
        # to store the option again.
        except DiskFull:
            if not keep:
                await context.calls.txn(then=[delete_op(key)])
            return
        known[place] = options


async def read_history(calls: KeyCalls, keys: TimerKeys, name: str, now: int) -> list[PastRun]:
    reads = [get_op(keys.options), get_op(keys.history + name)]
    options, stored = (await calls.txn(then=reads, repeatable=True)).results
    history = History.of(stored) or History()
    keep = keep_of(options)
    return [_as_past_run(each) for each in history.since(now - keep)] if keep else []


def _as_past_run(event: Event) -> PastRun:
    local = Timetable(None, None, event.zone).for_display
    data = None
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
        event.shown_outcome,
        data,
    )
