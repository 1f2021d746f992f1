"""Reads timers by name, with their claims and history, and converts them to JSON.

A *claim* is the key with which a worker marks a timer as running.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated, Any

from attrs import frozen
from msgspec import Meta

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.timer_history import Event, History, keep_of
from uring.core.recipes.timer_limits import PublishedLimits
from uring.core.recipes.timer_status import GIVEN_UP, RUNNING, NextAttempt, is_late
from uring.core.recipes.timers import NAME_BYTES_MAX, ClaimInfo, Keys, Record
from uring.errors import NotFound
from uring.request_handlers.arguments import Arguments, Outcome, ReadingTask
from uring.request_handlers.keyed_timer_counts import read_limits
from uring.request_handlers.named_sets import prefix_range
from uring.request_handlers.timer_counts import is_held
from uring.request_handlers.timer_sets import require_set
from uring.utils.batching import batched

NAMES_PER_READ = 40
"""The number of timers per read request.  Each needs three key reads, and etcd allows 128."""


class OneTimer(Arguments, frozen=True):
    timer: Annotated[str, Meta(min_length=1, max_length=NAME_BYTES_MAX)]


@frozen
class StoredTimer:
    """Everything that is stored for one timer name, read at a single revision."""

    name: str
    timer: KeyValue | None
    claim: KeyValue | None
    history: KeyValue | None
    keep: int
    is_running: bool
    """Whether the timer is claimed by a worker that is still alive."""

    @property
    def has_attempt(self) -> bool:
        """Whether an attempt is running, or was interrupted and will be retried.

        A dead worker's claim outlives the timer's cancellation, until another worker deletes it.
        """
        return self.claim is not None and (self.is_running or self.timer is not None)

    def events(self, now: int) -> tuple[Event, ...]:
        history = History.of(self.history) or History()
        return history.since(now - self.keep) if self.keep else ()


async def read_timers(
    engine: Engine, keys: Keys, names: Sequence[str], is_stale: bool = False
) -> list[StoredTimer]:
    found = []
    for batch in batched(names, NAMES_PER_READ):
        wanted = [kind + name for name in batch for kind in (keys.timer, keys.run, keys.history)]
        ranges = (Range(CLIENT + key.encode()) for key in (keys.options, *wanted))
        workers, *results = await read(engine, prefix_range(keys.worker), *ranges, stale=is_stale)
        items = map(_item, results)
        keep = keep_of(next(items))
        since = {each.key: each.create_revision for each in workers.items}
        for name in batch:
            timer = next(items)
            claim = next(items)
            history = next(items)
            info = ClaimInfo.of(claim)
            is_running = bool(claim and info and is_held(keys, claim, info, since))
            found.append(StoredTimer(name, timer, claim, history, keep, is_running))
    return found


def _item(result: RangeResult) -> KeyValue | None:
    return result.items[0] if result.items else None


class GetTimer(ReadingTask, frozen=True):
    name: str
    timer: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys = Keys(self.name)
        limits = await read_limits(engine, keys, is_stale)
        (stored,) = await read_timers(engine, keys, [self.timer], is_stale)
        now = int(time.time() * 1000)
        if (view := summary(stored, limits, now)) is None:
            await require_set(engine, self.name, is_stale)
            raise NotFound(
                f"the set {self.name!r} has no timer {self.timer!r}, and "
                + ("its history has none" if stored.keep else "keeps no history without keep=")
            )
        record = Record.of(stored.timer)
        history = [_event(each) | _details(each) for each in stored.events(now)]
        view["run_id"] = record and record.run_id
        return 200, view | _details(record) | {"keep": stored.keep / 1000, "history": history}, None


def summary(stored: StoredTimer, limits: PublishedLimits, now: int) -> dict[str, Any] | None:
    """Return a timer as JSON, without data or tracebacks, or None if nothing is stored for it."""
    record = Record.of(stored.timer)
    claim = ClaimInfo.of(stored.claim) if stored.has_attempt else None
    events = stored.events(now)
    if not (stored.timer or claim or events):
        return None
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
    # deleted, as happens when a 0.4 process deletes it.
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
