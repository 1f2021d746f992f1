"""The state of schedules, read from their keys, which docs/RECIPES.md describes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import msgspec
from msgspec import Struct

from uring.keyspace.commands import Range
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT, KeyValue

_PREFIX = CLIENT + b"schedules/live/"
KEYS = Range(_PREFIX, after(_PREFIX))
OVERDUE_SECONDS = 10
"""The time after which a run that has not started is overdue."""


class _Timetable(Struct):
    cron: str | None
    every: int | None
    zone: str


class _Attempt(Struct):
    due: int
    attempt: int
    process: str
    started: int
    ended: int | None
    error: str | None


class _State(Struct):
    timetable: _Timetable
    next: int
    paused: bool
    requested: int | None
    current: _Attempt | None
    last: _Attempt | None
    begun: int = 0
    count: int = 0


class _Worker(Struct):
    schedules: dict[str, msgspec.Raw]


def view_all(items: Iterable[KeyValue], now: float) -> list[dict[str, Any]]:
    """Return all schedules in the ``items`` of :data:`KEYS`; ``now`` is the wall clock."""
    states: dict[str, _State] = {}
    running, processes = set[str](), Counter[str]()
    for item in items:
        with suppress(ValueError, msgspec.DecodeError):  # somebody has stored something else
            kind, _, name = item.name[len(_PREFIX) :].decode().partition("/")
            if kind == "state":
                states[name] = msgspec.json.decode(item.value, type=_State)
            elif kind == "run":
                running.add(name)
            elif kind == "worker":
                processes.update(msgspec.json.decode(item.value, type=_Worker).schedules.keys())
    return [_view(name, it, name in running, processes[name], now) for name, it in states.items()]


def progress(key: str, value: str | bytes) -> tuple[int, ...] | None:
    """Return how far a schedule has come by a key of its state or history; None for other keys.

    A value must not replace one with a greater result, or runs that are over would be repeated.
    """
    with suppress(ValueError, msgspec.DecodeError):
        if key.startswith("schedules/history/"):
            return (msgspec.json.decode(value, type=_Attempt).started,)
        if key.startswith("schedules/live/state/"):
            state = msgspec.json.decode(value, type=_State)
            has_ended = state.current is None or state.current.ended is not None
            return state.begun, state.count, has_ended
    return None


def _view(name: str, state: _State, is_running: bool, processes: int, now: float) -> dict[str, Any]:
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


def _attempt(found: _Attempt | None) -> dict[str, Any] | None:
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
