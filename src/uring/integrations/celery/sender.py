"""Processes each beat entry: checks if it is due, claims the run, sends the task and records it."""

import logging
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from attrs import define, evolve, field
from celery.beat import DEFAULT_MAX_INTERVAL, ScheduleEntry, Scheduler  # type: ignore[attr-defined]
from celery.schedules import crontab

from uring.client.context import process_name
from uring.client.jobs.schedules.external import ExternalSchedules, Stored
from uring.client.workers.error_text import describe_error
from uring.core.recipes.jobs.due_times import TIME_MAX, Timetable
from uring.core.recipes.jobs.schedules.state import Attempt, State
from uring.integrations.celery import entries
from uring.integrations.celery.broker import is_refusal
from uring.integrations.celery.entries import from_ms, last_run_ms, to_ms
from uring.integrations.celery.entry_problems import EntryProblems
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.threaded import run

POLL = timedelta(seconds=0.2)
"""How often beat checks its local copy of the schedules.

Beat has to poll, because a watch event cannot interrupt its sleep between ticks.
"""
EARLY = timedelta(seconds=0.01)
"""How long before its due time an entry is checked, matching Celery's own scheduler."""
TOLERANCE_MS = 200
"""A schedule's next due time is rewritten only if it has moved by more than this."""
HANDICAP = timedelta(seconds=0.5)
"""The extra delay after this beat fails to send a task, so that another beat can retry first."""
NEVER = from_ms(TIME_MAX)
TOO_LATE = "not sent: beat_cron_starting_deadline has passed"


log = logging.getLogger("celery.beat")


class _Plan(NamedTuple):
    """When to process an entry next, as long as its state still equals ``stored``."""

    stored: Stored
    at: datetime


@define(eq=False)
class Sender:
    _scheduler: Scheduler
    _send_task: Callable[[ScheduleEntry], None]
    _schedules: ExternalSchedules
    _prefix: str
    _ttl: float
    _problems: EntryProblems
    is_stopping: bool = field(default=False, init=False)
    waits_for_cluster: bool = field(default=False, init=False)
    _offered: list[tuple[int, int]] | None = field(default=None, init=False)
    """The ``id()`` of each entry and its schedule as last published, for detecting changes."""
    _entries: dict[str, ScheduleEntry] = field(factory=dict, init=False)
    _timetables: dict[str, Timetable] = field(factory=dict, init=False)
    _plans: dict[str, _Plan] = field(factory=dict, init=False)
    _retries: dict[str, int] = field(factory=dict, init=False)
    """The number of retries so far for each entry whose ``is_due`` raised an error."""
    _last_sent: dict[str, str] = field(factory=dict, init=False)
    """The ID of the run that this beat has sent last, for each entry.

    If a send outlasts the TTL, it is not recorded, because another beat has taken over.  Each
    beat sends a run only once, or beats that are all slow would take turns forever.
    """
    _has_failed: bool = field(default=False, init=False)
    """Whether this beat's most recent attempt to send a task failed."""

    def tick(self) -> float:
        """Process each entry whose planned time has come, and return the seconds to sleep."""
        self._offer()
        wake_at = self._now() + POLL
        for name in self._wait(self._schedules.own()):
            plan = self._plan(name)
            if plan.at <= self._now() and not self.is_stopping:
                self._attend(name, plan.stored)
            wake_at = min(wake_at, self._plan(name).at)
        return max(0.0, (wake_at - self._now()).total_seconds())

    def _wait[T](self, request: Awaitable[T]) -> T:
        self.waits_for_cluster = True
        try:
            return run(request)
        finally:
            self.waits_for_cluster = False

    def _now(self) -> datetime:
        return self._scheduler.app.now().astimezone(UTC)

    def _offer(self) -> None:
        """Publish this beat's entries to the cluster if they have changed.

        The application can add or replace entries while beat is running.
        """
        present = list(self._scheduler.schedule.values())
        offered = [(id(each), id(each.schedule)) for each in present]
        if offered != self._offered:
            self._offered = offered
            self._plans = {}
            self._entries = {entries.name_of(self._prefix, each): each for each in present}
            self._timetables = {
                name: entries.timetable_of(it) for name, it in self._entries.items()
            }
            self._last_sent = {
                name: run_id for name, run_id in self._last_sent.items() if name in self._entries
            }
            self._problems.keep_only(self._entries)
            self._wait(self._schedules.offer(self._timetables))

    # -- when to act -----------------------------------------------------------------------------

    def _plan(self, name: str) -> _Plan:
        plan = self._plans.get(name)
        stored = self._schedules.stored(name)
        if plan is None or plan.stored != stored:
            plan = self._plans[name] = _Plan(stored, self._time_to_act(name, stored, plan is None))
        return plan

    def _time_to_act(self, name: str, stored: Stored, is_first_look: bool) -> datetime:
        """Return when this beat should next process the entry, given its stored state.

        Timeouts and retry delays are measured from now rather than from the stored timestamps,
        because those may come from another beat whose clock differs.
        """
        state = stored.state
        now = self._now()
        if state is None or not self._is_adopted(name, state):
            return now
        # Copy the stored state into the in-memory entry.  If the state is deleted from the cluster,
        # it is recreated from that entry.
        entries.follow_state(self._entries[name], state)
        current = state.current
        if current is None:
            # Clear this beat's error for the entry, since another beat may have sent the task.
            self._resolve_unless_failing(name, state)
            # When first seeing an entry, call is_due immediately.  The stored due time may have
            # been computed by another version of the application.
            is_urgent = is_first_look or state.requested is not None
            return now if is_urgent else self._next_question(name, from_ms(state.next) - EARLY)
        if state.pending is None:
            return NEVER
        # An attempt to send the task has not ended.  If its beat still holds the claim on the run,
        # wait ``ttl`` before assuming that it hangs.  If not, that beat has died, so retry now.
        if current.ended is None:
            return now + timedelta(seconds=self._ttl) if stored.claim else now
        pause = timedelta(milliseconds=state.pending - current.ended)
        return now + pause + self._has_failed * HANDICAP

    def _next_question(self, name: str, planned: datetime) -> datetime:
        """Return when to call ``is_due`` next: at ``planned``, or sooner for a crontab.

        Older versions of Celery miscalculate a crontab's delay across a daylight saving time
        change, so crontabs are rechecked at least every ``max_interval`` seconds.
        """
        if not isinstance(self._entries[name].schedule, crontab):
            return planned
        seconds = self._scheduler.max_interval or DEFAULT_MAX_INTERVAL
        return min(planned, self._now() + timedelta(seconds=seconds))

    def _resolve_unless_failing(self, name: str, state: State) -> None:
        was_refused = state.last is not None and state.last.error not in (None, TOO_LATE)
        if state.current is None and name not in self._retries and not was_refused:
            self._problems.resolve(name)

    def _is_adopted(self, name: str, state: State) -> bool:
        return state.external and state.timetable == self._timetables[name]

    # -- what to do ------------------------------------------------------------------------------

    def _attend(self, name: str, stored: Stored) -> None:
        entry = self._entries[name]
        timetable = self._timetables[name]
        state = stored.state
        now = to_ms(self._now())
        if state is None:
            new = State(timetable, next=now, begun=last_run_ms(entry), external=True)
            self._wait(self._schedules.create(name, stored, new))
        elif not self._is_adopted(name, state):
            adopted = evolve(state, timetable=timetable, next=now, former=(), external=True)
            self._wait(self._schedules.change(name, stored, adopted))
        elif (current := state.current) is not None:
            # If the previous attempt has ended, it failed to send the task.  Advance the schedule
            # before retrying, so that the retry also covers any due times that have passed since.
            if current.ended is not None:
                state = self._ask(name, stored, state)[1]
            self._send(name, stored, state, current.due, current.attempt + 1)
        elif state.requested is not None:
            self._send(name, stored, evolve(state, requested=None), state.requested, 1)
        else:
            is_due, asked = self._ask(name, stored, state)
            if is_due and not state.paused:
                self._send(name, stored, asked, min(state.next, to_ms(self._now())), 1)
            elif is_due or abs(asked.next - state.next) > TOLERANCE_MS:
                self._wait(self._schedules.change(name, stored, asked))

    def _ask(self, name: str, stored: Stored, state: State) -> tuple[bool, State]:
        """Call the entry's ``is_due``, and return whether the entry is due and its updated state.

        If the entry is not due, or ``is_due`` raises, also schedule the next ``is_due`` call.
        """
        entry = self._entries[name]
        default = self._scheduler.max_interval or DEFAULT_MAX_INTERVAL
        try:
            entries.follow_state(entry, state)
            is_due, seconds = self._scheduler.is_due(entry)
            now = self._now()
            seconds = default if seconds is None else max(0, seconds)
            wait = timedelta(seconds=min(seconds, (NEVER - now).total_seconds()))
        except Exception as error:
            log.exception("beat: Cannot tell whether %s is due", entry.name)
            self._problems.report(name, error)
            retries = self._retries.get(name, 0)
            self._retries[name] = retries + 1
            pause = backoff_delay(retries, 1.0, default)
            self._plans[name] = _Plan(stored, self._now() + timedelta(seconds=pause))
            return False, state
        self._retries.pop(name, None)
        self._resolve_unless_failing(name, state)
        if is_due:
            entry.last_run_at = entry.default_now()
        else:
            planned = now + (wait - EARLY if wait > EARLY else wait or EARLY)
            self._plans[name] = _Plan(stored, self._next_question(name, planned))
        return is_due, evolve(state, begun=last_run_ms(entry), next=to_ms(now + wait))

    def _send(self, name: str, stored: Stored, state: State, due: int, number: int) -> None:
        attempt = Attempt(due, number, process_name(), to_ms(self._now()))
        claim = self._wait(self._schedules.claim(name, stored, state, attempt))
        if claim is None:
            return
        is_triggered = stored.state is not None and stored.state.requested == due
        error, self._has_failed = self._publish(name, claim.state, attempt, is_triggered)
        ended = evolve(attempt, ended=to_ms(self._now()), error=error)
        self._wait(self._schedules.record(name, claim, ended, self._has_failed))

    def _publish(
        self, name: str, state: State, attempt: Attempt, is_triggered: bool
    ) -> tuple[str | None, bool]:
        """Hand the task to Celery.  Return the error, if any, and whether to retry."""
        entry = self._entries[name]
        run_id = entries.task_id(name, state)
        if self._last_sent.get(name) == run_id:
            return None, False
        options = dict(entry.options or {})
        options["task_id"] = options.get("task_id") or run_id
        try:
            if not is_triggered and entries.is_past_deadline(entry, attempt.due, state.begun):
                log.error("beat: %s is %s", entry.name, TOO_LATE)
                return TOO_LATE, False
            self._send_task(type(entry)(**{**vars(entry), "options": options}))
        except Exception as failure:
            error = describe_error(failure)
            self._problems.report(name, failure)
            # A message that can never be sent is not retried.  Celery has already logged the error.
            if is_refusal(failure):
                return error, False
            text = "beat: Cannot send %s, and will try again: %s"
            log.error(text, entry.name, error, exc_info=attempt.attempt == 1)
            return error, True
        self._last_sent[name] = run_id
        return None, False
