"""Converts timers, with their claims and history, to JSON."""

import time
from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import Meta

from uring.core.engine.interface import Engine
from uring.core.recipes.jobs.timer_history import Event
from uring.core.recipes.jobs.timer_limits import PublishedLimits
from uring.core.recipes.jobs.timer_status import GIVEN_UP, RUNNING, NextAttempt, is_late
from uring.core.recipes.jobs.timers import NAME_BYTES_MAX, ClaimInfo, Record, TimerKeys
from uring.errors import NotFound
from uring.request_handlers.arguments import Arguments, Outcome, ReadingTask
from uring.request_handlers.timers.give_up_calls import calls_of_timer
from uring.request_handlers.timers.keyed_counts import read_limits
from uring.request_handlers.timers.stored_timers import StoredTimer, read_timers
from uring.request_handlers.timers.unknown_sets import require_set


class OneTimer(Arguments, frozen=True):
    timer: Annotated[str, Meta(min_length=1, max_length=NAME_BYTES_MAX)]


class GetTimer(ReadingTask, frozen=True):
    name: str
    timer: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys = TimerKeys(self.name)
        limits = await read_limits(engine, keys, is_stale)
        (stored,) = await read_timers(engine, keys, [self.timer], is_stale)
        now = int(time.time() * 1000)
        calls = await calls_of_timer(engine, self.name, self.timer, now, is_stale)
        if not (_is_known(stored, now) or calls["give_up_calls"]):
            await require_set(engine, self.name, is_stale)
            raise NotFound(
                f"the set {self.name!r} has no timer {self.timer!r}, and "
                + ("its history has none" if stored.keep else "keeps no history without keep=")
            )
        record = Record.of(stored.timer)
        history = [_event(each) | _details(each) for each in stored.events(now)]
        view = _view(stored, limits, now) | calls
        view["run_id"] = record and record.run_id
        return 200, view | _details(record) | {"keep": stored.keep / 1000, "history": history}, None


def summary(stored: StoredTimer, limits: PublishedLimits, now: int) -> dict[str, Any] | None:
    """Return a timer as JSON, without data or tracebacks, or None if nothing is stored for it."""
    return _view(stored, limits, now) if _is_known(stored, now) else None


def _is_known(stored: StoredTimer, now: int) -> bool:
    has_claim = stored.has_attempt and ClaimInfo.of(stored.claim)
    return bool(stored.timer or has_claim or stored.events(now))


def _view(stored: StoredTimer, limits: PublishedLimits, now: int) -> dict[str, Any]:
    record = Record.of(stored.timer)
    claim = ClaimInfo.of(stored.claim) if stored.has_attempt else None
    events = stored.events(now)
    timetable = record and record.timetable
    is_idle = record is not None and stored.claim is None
    state = _state(stored, record, events, limits, now)
    return {
        "name": stored.name,
        "state": state,
        "status": _status(stored, record, claim, limits, now) if record else state,
        "exists": stored.timer is not None,
        "due": record and record.due / 1000,
        "next": record.start / 1000 if record and is_idle and not record.failed else None,
        "cron": timetable and timetable.cron,
        "every": timetable and timetable.every and timetable.every / 1000,
        "zone": timetable and timetable.zone,
        "concurrency_key": record and record.concurrency_key,
        "attempts": record and record.past_attempts,
        "snoozes": record and record.snoozes,
        "error": record and record.error,
        "can_retry": bool(record and is_idle and record.retry(now) != record),
        "claim": claim and {"process": claim.process, "started": claim.started / 1000},
        "last": _event(events[0]) if events else None,
    }


def final_state(events: Sequence[Event]) -> str:
    """Return the final state of a timer that no longer exists, based on its history."""
    outcomes = [each.shown_outcome for each in events[:2]]
    if outcomes[:1] == ["succeeded"] or (
        outcomes[:1] == ["skipped"] and "cancelled" not in outcomes
    ):
        return "succeeded"
    # A cancellation may be the second most recent event, because a run in progress can still fail
    # after the timer is cancelled.  "gone" means that the history does not say why the timer was
    # deleted.
    return "cancelled" if "cancelled" in outcomes else "gone"


def _state(
    stored: StoredTimer,
    record: Record | None,
    events: Sequence[Event],
    limits: PublishedLimits,
    now: int,
) -> str:
    if stored.has_attempt:
        return "running" if stored.is_running else "interrupted"
    if record is None:
        return "unreadable" if stored.timer else final_state(events)
    if record.failed:
        return "failed"
    if record.start <= now and limits.hold_back(record.concurrency_key):
        if not limits.is_paused:
            return "limited"
    elif is_late(record.start, now):
        return "late"
    return "retrying" if record.error and record.past_attempts else "waiting"


def _status(
    stored: StoredTimer, record: Record, claim: ClaimInfo | None, limits: PublishedLimits, now: int
) -> str:
    if stored.is_running:
        return RUNNING
    if claim is not None:
        return NextAttempt(claim.started, is_interrupted=True).status(limits, now)
    if record.failed:
        return GIVEN_UP
    is_retry = bool(record.error and record.past_attempts)
    attempt = NextAttempt(record.start, record.concurrency_key, is_retry, record.snoozes > 0)
    return attempt.status(limits, now)


def _event(event: Event) -> dict[str, Any]:
    return {
        "outcome": event.shown_outcome,
        "due": event.due / 1000,
        "attempt": event.attempt,
        "process": event.process,
        "started": event.started / 1000,
        "duration": None if event.duration is None else event.duration / 1000,
        "error": event.error,
    }


def _details(source: Record | Event | None) -> dict[str, str | None]:
    """Return the data and traceback of a timer or a history event.

    The data stays a JSON string, because a browser that parsed it would round large numbers.
    """
    return {
        "data": None if source is None else bytes(source.data).decode(errors="replace"),
        "traceback": None if source is None else source.traceback,
    }
