"""Reads the stored calls of a timer set's ``on_give_up`` callback, and converts them to JSON."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes.jobs.give_up_calls import calls_keys, is_withdrawn, timer_of
from uring.core.recipes.jobs.retry_and_crash_rules import SUSPECT_CRASHES
from uring.core.recipes.jobs.timer_status import RUNNING, is_late
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys
from uring.request_handlers.named_sets import read_keys
from uring.request_handlers.timers.stored_timers import NAMES_PER_READ, StoredTimer, read_timers
from uring.utils.batching import slices

CALLS_MAX = 200
"""The maximum number of calls to examine for one timer, or for one set."""


async def calls_of_timer(
    engine: Engine, set_name: str, timer: str, now: int, is_stale: bool
) -> dict[str, Any]:
    """Return the fields that describe a timer's calls.  The timer itself may be gone."""
    query = prefix_range(f"{calls_keys(set_name).timer}{timer}/", limit=CALLS_MAX, keys_only=True)
    # The delimiter skips the calls of timers whose names continue this one's after a slash.
    query = replace(query, delimiter=b"/", prefix=len(query.key))
    (found,) = await read(engine, query, stale=is_stale)
    calls = await _read_calls(engine, set_name, found, now, is_stale)
    return {"give_up_calls": calls, "more_give_up_calls": found.more}


async def count_calls(
    engine: Engine, set_name: str, stored: int, now: int, is_stale: bool
) -> dict[str, Any] | None:
    """Summarize a set's calls, of which ``stored`` exist.  Return None if there is none to make."""
    if not stored:
        return None
    keys = calls_keys(set_name)
    found, workers = await read(
        engine,
        prefix_range(keys.timer, limit=CALLS_MAX, keys_only=True),
        prefix_range(keys.worker, count_only=True),
        stale=is_stale,
    )
    calls = await _read_calls(engine, set_name, found, now, is_stale)
    if not (calls or found.more):
        return None
    late = [each for each in calls if each["status"] == "late"]
    failing = [each for each in calls if each["error"] is not None]
    return {
        "pending": len(calls),
        "failing": len(failing),
        "crashing": [each["timer"] for each in calls if each["crashes"] >= SUSPECT_CRASHES],
        "late": len(late),
        "overdue": int(now / 1000 - min(each["next"] for each in late)) if late else 0,
        "unexamined": max(0, stored - len(found.items)) if found.more else 0,
        "workers": workers.count,
        "example": next((each["timer"] for each in (*late, *failing, *calls)), None),
    }


async def _read_calls(
    engine: Engine, set_name: str, found: RangeResult, now: int, is_stale: bool
) -> list[dict[str, Any]]:
    """Return the calls whose keys are in ``found``, oldest first, except withdrawn ones."""
    keys = calls_keys(set_name)
    calls = []
    for names in slices(_names(keys, found), NAMES_PER_READ):
        stored = await read_timers(engine, keys, names, is_stale)
        timer_keys = (TimerKeys(set_name).timer + timer_of(name) for name in names)
        timers = await read_keys(engine, timer_keys, is_stale)
        for call, item in zip(stored, timers, strict=True):
            record = Record.of(call.timer)
            if record is None or record.given_up is None:
                continue
            timer = Record.of(item)
            is_unreadable = item is not None and timer is None
            # During a call's first attempt, only its claim shows that it has begun.
            if call.has_attempt or is_unreadable or not is_withdrawn(record, timer):
                calls.append(_view(call, record, now))
    return sorted(calls, key=lambda each: each["since"])


def _names(keys: TimerKeys, found: RangeResult) -> Sequence[str]:
    names = []
    for item in found.items:
        with suppress(UnicodeError):  # Skip keys that uring did not write.
            names.append(item.key.decode().removeprefix(keys.timer))
    return names


def _view(call: StoredTimer, record: Record, now: int) -> dict[str, Any]:
    claim = ClaimInfo.of(call.claim)
    start = claim.started if claim else record.start
    if call.is_running:
        status = RUNNING
    elif is_late(start, now):
        status = "late"
    else:
        status = "pending" if record.error is None else "failing"
    return {
        "timer": timer_of(call.name),
        "run_id": record.given_up and record.given_up.run_id,
        "status": status,
        "since": record.due / 1000,
        "attempts": record.past_attempts,
        "crashes": record.crashes,
        "next": None if call.is_running else start / 1000,
        "error": record.error,
        "traceback": record.traceback,
    }
