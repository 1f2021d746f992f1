"""Renders schedules as JSON for the API.  Times in the output are in seconds."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any

from uring.core.recipes.jobs.retry_and_crash_rules import SUSPECT_CRASHES, TIMED_OUT, outcome_of
from uring.core.recipes.jobs.schedules.history import past_attempts
from uring.core.recipes.jobs.schedules.keys import CRASHES, RUN, STATE, WORKER
from uring.core.recipes.jobs.schedules.state import Attempt, Crashes, State, WorkerInfo

OVERDUE_SECONDS = 10
"""A run is reported as overdue if it has not started this many seconds after it was due."""


def view_all(live: Iterable[tuple[bytes, bytes]], now: float) -> list[dict[str, Any]]:
    """Return all schedules, given the keys and values below ``LIVE`` and the wall-clock time."""
    states: dict[str, State] = {}
    crashes: dict[str, bytes] = {}
    running = set[str]()
    processes = defaultdict[str, list[WorkerInfo]](list)
    for name, value in live:
        with suppress(ValueError):  # skip keys that hold unrelated data
            key = name.decode()
            if key.startswith(STATE):
                states[key.removeprefix(STATE)] = State.decode(value)
            elif key.startswith(CRASHES):
                crashes[key.removeprefix(CRASHES)] = value
            elif key.startswith(RUN):
                running.add(key.removeprefix(RUN))
            elif key.startswith(WORKER):
                worker = WorkerInfo.decode(value)
                for offered in worker.schedules:
                    processes[offered].append(worker)
    return [
        _view(name, it, Crashes.of(it, crashes.get(name)), name in running, processes[name], now)
        for name, it in states.items()
    ]


def view_history(state: State, history: Sequence[bytes | None]) -> list[dict[str, Any] | None]:
    """Return the finished attempts, newest first, given the values of the history keys."""
    return [
        (_attempt(each) or {})
        | {"traceback": each.traceback, "outcome": outcome_of(each.error, each.is_skipped)}
        for each in past_attempts(state, history)
    ]


def _view(
    name: str,
    state: State,
    crashes: Crashes,
    is_running: bool,
    workers: list[WorkerInfo],
    now: float,
) -> dict[str, Any]:
    timetable = state.timetable
    current = state.current
    next_due = state.next
    if current is not None and current.ended is None and current.started / 1000 > now + 1:
        is_running = False
        next_due = current.due  # the run was claimed early and is not due yet
    not_before = 0 if is_running else _end_of_pause(state, crashes)
    waiting = [state.requested] if state.paused else [state.requested, state.next]
    if current is not None and not (is_running or state.paused):
        waiting.append(current.started)  # the attempt failed or was interrupted, and awaits a retry
    times = (max(each, not_before) / 1000 for each in waiting if each is not None)
    late = now - min(times, default=now)
    overdue = int(late) if late >= OVERDUE_SECONDS else 0
    is_blocking = current and is_running and now - current.started / 1000 >= OVERDUE_SECONDS
    error = (state.last and state.last.error) or ""
    return {
        "name": name,
        "cron": timetable.cron,
        "every": timetable.every and timetable.every / 1000,
        "zone": timetable.zone,
        "paused": state.paused,
        "processes": len(workers),
        "next": next_due / 1000,
        "overdue": overdue,
        "running": _attempt(current) if is_running else None,
        "last": _attempt(state.last),
        "triggered": state.requested is not None,
        "retry_at": not_before / 1000 if not_before / 1000 > now else None,
        "snoozes": state.snoozes,
        "snoozed": state.is_snoozed,
        "crashes": crashes.crashes,
        "crashing": crashes.crashes >= SUSPECT_CRASHES,
        "hanging": bool(overdue and is_blocking) or error.startswith(TIMED_OUT),
        "clocks_ahead": {it.process: it.clock_ahead for it in workers if it.clock_ahead},
    }


def _end_of_pause(state: State, crashes: Crashes) -> int:
    """Return the time when the backoff after failures or crashes ends; 0 if there is none."""
    is_retried = state.current is not None and state.current.ended is not None and state.failures
    return max(crashes.not_before, (is_retried and state.pending) or 0)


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
