"""Schedules as the API shows them.  Times are in seconds."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from uring.recipes.schedules.keys import RUN, STATE, WORKER
from uring.recipes.schedules.state import Attempt, State, decode_offers

OVERDUE_SECONDS = 10
"""The time after which a run that has not started is overdue."""


def view_all(live: Iterable[tuple[bytes, bytes]], now: float) -> list[dict[str, Any]]:
    """Return all schedules, from the live keys with their values; ``now`` is the wall clock."""
    states: dict[str, State] = {}
    running, processes = set[str](), Counter[str]()
    for name, value in live:
        with suppress(ValueError):  # somebody has stored something else
            key = name.decode()
            if key.startswith(STATE):
                states[key.removeprefix(STATE)] = State.decode(value)
            elif key.startswith(RUN):
                running.add(key.removeprefix(RUN))
            elif key.startswith(WORKER):
                processes.update(decode_offers(value).keys())
    return [_view(name, it, name in running, processes[name], now) for name, it in states.items()]


def _view(name: str, state: State, is_running: bool, processes: int, now: float) -> dict[str, Any]:
    timetable, current = state.timetable, state.current
    next_due = state.next
    if current is not None and current.ended is None and current.started / 1000 > now + 1:
        is_running, next_due = False, current.due  # it was claimed ahead of its time
    waiting = [state.requested] if state.paused else [state.requested, state.next]
    if current is not None and current.ended is None and not (is_running or state.paused):
        waiting.append(current.started)  # it was interrupted
    late = max((now - each / 1000 for each in waiting if each is not None), default=0)
    return {
        "name": name,
        "cron": timetable.cron,
        "every": timetable.every and timetable.every / 1000,
        "zone": timetable.zone,
        "paused": state.paused,
        "processes": processes,
        "next": next_due / 1000,
        "overdue": int(late) if late >= OVERDUE_SECONDS else 0,
        "running": _attempt(current) if is_running else None,
        "last": _attempt(state.last),
    }


def _attempt(found: Attempt | None) -> dict[str, Any] | None:
    if found is None:
        return None
    return {
        "due": found.due / 1000,
        "attempt": found.attempt,
        "process": found.process,
        "started": found.started / 1000,
        "duration": None if found.ended is None else (found.ended - found.started) / 1000,
        "error": found.error,
    }
