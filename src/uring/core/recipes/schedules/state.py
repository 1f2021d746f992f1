"""The stored values of a schedule, and their transitions.  Times are in milliseconds."""

from __future__ import annotations

from hashlib import blake2b
from typing import Literal, Self

import msgspec
from attrs import evolve, frozen

from uring.core.recipes.due_times import Timetable, latest_due
from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.retry_and_crash_rules import crash_pause, retry_pause
from uring.core.recipes.schedules.keys import HISTORY, STATE
from uring.core.recipes.stored_json import HasValue, decode

FORMER_MAX = 20
"""The number of replaced timetables whose due times can wait to be run."""
EXTERNAL_RETRY_MS_MAX = 4000
"""The longest pause after a failed run of an external schedule, which only sends a message."""
LATE_MS = 60_000
"""With ``missed="none"``, a run does not start later than this."""

Missed = Literal["all", "last", "none"]


@frozen
class Attempt:
    """One start of a run.  ``error`` is None unless it has failed, or was interrupted."""

    due: int
    attempt: int
    process: str
    started: int
    ended: int | None = None
    error: str | None = None


@frozen
class PastAttempt(Attempt):
    """An attempt in the history.  The state, which all processes watch, has no tracebacks."""

    traceback: str | None = None
    is_skipped: bool = False


@frozen
class State:
    timetable: Timetable
    next: int
    """The earliest due time that has not been run or skipped."""
    begun: int = 0
    """The latest due time that has; no timetable returns to it."""
    former: tuple[tuple[Timetable, int], ...] = ()
    """Replaced timetables that still have due times, each with the time of its end."""
    paused: bool = False
    requested: int | None = None
    """The time at which somebody has asked for an additional run."""
    current: Attempt | None = None
    """The latest attempt of a run that is not over: it runs, was interrupted, or is retried."""
    is_early: bool = False
    """Whether that attempt was claimed before its due time, which is then its start."""
    failures: int = 0
    """The number of failed attempts of that run."""
    last: Attempt | None = None
    """The latest attempt that has returned or raised."""
    count: int = 0
    """The number of attempts that were started; it selects the key in the history."""
    external: bool = False
    """Whether another scheduler, such as Celery's, sets ``next``.  ``cron`` is then any text."""
    uncounted: int = 0
    """The number of attempts of the current run that do not count towards ``max_attempts``."""
    retry_at: int | None = None
    """The time at which the failed attempt is retried; None for the default backoff."""
    is_snoozed: bool = False
    """Whether the current attempt starts again, at the time that :class:`Crashes` has."""
    snoozes: int = 0
    """How often the job has snoozed the current run."""

    @classmethod
    def decode(cls, value: str | bytes) -> Self:
        """Ignores the fields of later releases.  Raises InvalidValue."""
        if (state := decode(cls, value)) is None:
            raise InvalidValue(f"this is not the state of a schedule: {value!r:.100}")
        return state

    @classmethod
    def of(cls, item: HasValue | None) -> Self | None:
        """Return None for a missing key or a foreign value."""
        return None if item is None else decode(cls, item.value)

    @property
    def pending(self) -> int | None:
        """The time from which the next attempt can start; None while the schedule is paused."""
        if self.paused and self.requested is None:
            return None
        if self.current is None:
            return self.next if self.requested is None else 0
        if self.current.ended is None:
            return 0
        if self.retry_at is not None:
            return self.retry_at
        pause = retry_pause(self.failures)
        return self.current.ended + (min(pause, EXTERNAL_RETRY_MS_MAX) if self.external else pause)

    @property
    def counted_attempts(self) -> int:
        return 0 if self.current is None else self.current.attempt - self.uncounted

    def pause(self) -> Self:
        return evolve(self, paused=True)

    def resume(self, now: int) -> Self:
        """Continue with the first due time after ``now``."""
        skips = self.paused and not self.external
        return evolve(self.skip_until(now) if skips else self, paused=False)

    def trigger(self, now: int) -> Self:
        """Ask for an additional run, unless one is waiting already."""
        return evolve(self, requested=self.requested or now)

    def with_timetable(self, timetable: Timetable, now: int) -> Self:
        """Use another timetable for the times after ``now``."""
        if self.external:  # whose timetable cannot be evaluated
            return evolve(self, timetable=timetable, next=timetable.after(now), external=False)
        now = max(now, self.begun, *(end for _, end in self.former))  # clocks differ
        if self.next > now:
            return evolve(self, timetable=timetable, next=timetable.after(now), former=())
        former = (*self.former, (self.timetable, now))[-FORMER_MAX:]
        return evolve(self, timetable=timetable, former=former)

    def skip_until(self, time: int) -> Self:
        """Leave the due times up to ``time`` behind."""
        if time < self.next:
            return self
        following = self._after(time)
        former = tuple((each, end) for each, end in self.former if end >= following)
        return evolve(self, next=following, begun=time, former=former)

    def begin(self, now: int, process: str, missed: Missed, offered_since: int) -> Self:
        """Start the pending attempt.  If its time is skipped, the result has no ``current``.

        ``offered_since`` is the time since which one of the present processes runs the schedule.
        """
        if self.current is not None and self.is_snoozed:
            resumed = evolve(self.current, process=process, started=now)
            return evolve(self, current=resumed, is_snoozed=False)
        if self.current is not None:
            state = self
            due = self.current.due
            attempt = self.current.attempt + 1
        elif self.requested is not None:
            state = evolve(self, requested=None)
            due = self._unused(self.requested)
            attempt = 1
        else:
            due = self.next if missed == "all" else latest_due(self._after, self.next, now)
            attempt = 1
            state = self.skip_until(due)
            free_since = self.last and self.last.ended
            if missed == "none" and due < max(offered_since, free_since or 0, now - LATE_MS):
                return state
        current = Attempt(due, attempt, process, now)
        return evolve(state, current=current, is_early=False, count=self.count + 1)

    def begin_early(self, process: str) -> Self:
        """Claim the next due time before it has come."""
        return evolve(self.begin(self.next, process, "all", 0), is_early=True)

    def take_back(self) -> Self:
        """Undo an early claim whose job has not started."""
        assert self.current is not None
        return evolve(self, current=None, next=self.current.due, count=self.count - 1)

    def end(self, ended: Attempt, is_retried: bool, retry_at: int | None = None) -> Self:
        """Record that the current attempt has returned, has raised, or is given up."""
        state = evolve(self, is_early=False, is_snoozed=False, last=ended, retry_at=retry_at)
        if is_retried:
            return evolve(state, current=ended, failures=self.failures + 1)
        return evolve(state, current=None, failures=0, uncounted=0, snoozes=0)

    def interrupt(self) -> Self:
        """Record that the process has given the attempt back, for example at its shutdown."""
        return evolve(self, is_early=False, uncounted=self.uncounted + 1)

    def snooze(self) -> Self:
        return evolve(self.postpone(), snoozes=self.snoozes + 1)

    def postpone(self) -> Self:
        """Processes of 0.4 take this for an interruption, and so retry the run too."""
        return evolve(self, is_early=False, is_snoozed=True)

    def _unused(self, time: int) -> int:
        """Return the due time of a triggered run, which must not be that of another run."""
        last = self.last and self.last.due
        while time == last or self._after(time - 1) == time:
            time += 1
        return time

    def _after(self, time: int) -> int:
        for timetable, end in self.former:
            if (due := timetable.after(time)) <= end:
                return due
            time = max(time, end)
        return self.timetable.after(time)


class Crashes(msgspec.Struct, frozen=True, omit_defaults=True):
    """The crashes of a schedule.

    It has a key of its own, because processes of 0.3 erase the fields of the state that they do not
    know.  The key exists from a crash until an attempt has returned or raised.
    """

    count: int
    """The count of the state.  With another one, a process of 0.3 has run the schedule since."""
    crashes: int = 0
    """The number of crashes in a row."""
    not_before: int = 0
    is_over: bool = False
    """Whether the end of the latest attempt is recorded."""
    is_alone: bool = False
    """Whether its client runs no other job; only stored if a crash can end the run."""

    @classmethod
    def of(cls, state: State, value: str | bytes | None) -> Self:
        """Return what applies to ``state``, given the value of the key."""
        found = decode(cls, value or "")
        return found if found is not None and found.count == state.count else cls(state.count)

    def one_more(self, now: int) -> Crashes:
        crashes = self.crashes + 1
        pause = crash_pause(crashes)
        return Crashes(self.count, crashes, pause and now + pause, is_over=True)


class Offer(msgspec.Struct, array_like=True, gc=False):
    """A process runs a schedule ``since`` some time, with the timetable that has this digest."""

    digest: str
    since: int


class WorkerInfo(msgspec.Struct, omit_defaults=True):
    """A process, and its offers by the name of the schedule."""

    process: str
    schedules: dict[str, Offer]
    clock_ahead: int = 0
    """The seconds by which its clock is ahead of the cluster's, if that is too much."""

    @classmethod
    def decode(cls, value: str | bytes) -> Self:
        """Return a worker without schedules for a foreign value."""
        return decode(cls, value) or cls("", {})


def run_id(name: str, due: int) -> str:
    """Return what identifies a run among those of all schedules and timers."""
    return f"{blake2b(name.encode(), digest_size=16).hexdigest()}-{due}"


def encode(value: State | Attempt | Crashes | WorkerInfo) -> str:
    return msgspec.json.encode(value).decode()


def progress(key: str, value: str | bytes) -> tuple[int, ...] | None:
    """Return how far a schedule has come by a key of its state or history; None for other keys.

    A value must not replace one with a greater result, or runs that are over would be repeated.
    """
    if key.startswith(HISTORY) and (attempt := decode(Attempt, value)):
        return (attempt.started,)
    if key.startswith(STATE) and (state := decode(State, value)):
        has_ended = state.current is None or state.current.ended is not None
        return state.begun, state.count, has_ended
    return None
