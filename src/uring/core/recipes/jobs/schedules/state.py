"""The stored state of a schedule, and its transitions.  Times are in milliseconds.

A *run* is one scheduled occurrence of the job, identified by its due time.  An *attempt* is one try
at executing a run.  A schedule is *external* if another scheduler, such as Celery beat, computes
its due times.
"""

from hashlib import blake2b
from typing import Literal, Self

import msgspec
from attrs import evolve, frozen

from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.jobs.due_times import Timetable, latest_due
from uring.core.recipes.jobs.retry_and_crash_rules import crash_pause, retry_pause
from uring.core.recipes.jobs.schedules.keys import HISTORY, STATE
from uring.core.recipes.stored_json import HasValue, decode
from uring.errors import NotFound

FORMER_MAX = 20
"""The maximum number of previous timetables that a schedule keeps.

A replaced timetable is kept for as long as it has due times that have not run yet.
"""
EXTERNAL_RETRY_MS_MAX = 4000
"""The maximum retry backoff for a schedule that another scheduler, such as Celery beat, drives.

It is short because the job of such a schedule only sends a message.
"""
LATE_MS = 60_000
"""With ``missed="none"``, a run is skipped if it is more than this many milliseconds late."""

Missed = Literal["all", "last", "none"]


@frozen
class Attempt:
    """One try at executing a run.  ``error`` is None unless it failed or was interrupted."""

    due: int
    attempt: int
    process: str
    started: int
    ended: int | None = None
    error: str | None = None


@frozen
class PastAttempt(Attempt):
    """An attempt as stored in the history, where it also has a traceback.

    :class:`State` omits tracebacks to stay small, because every process watches it.
    """

    traceback: str | None = None
    is_skipped: bool = False


@frozen
class State:
    timetable: Timetable
    next: int
    """The earliest due time that has not been run or skipped."""
    begun: int = 0
    """The latest due time that was run or skipped.  A new timetable always starts after it."""
    former: tuple[tuple[Timetable, int], ...] = ()
    """Replaced timetables that still have runs due, each with the time when it was replaced."""
    paused: bool = False
    requested: int | None = None
    """The time when an extra run was triggered manually; None if no such run is waiting."""
    current: Attempt | None = None
    """The latest attempt of the unfinished run: running, interrupted, or waiting for a retry."""
    is_early: bool = False
    """Whether ``current`` was claimed before it was due.  If so, ``current.started`` holds the due
    time, not the time of the claim."""
    failures: int = 0
    """The number of failed attempts of the current run."""
    last: Attempt | None = None
    """The latest attempt that has returned or raised."""
    count: int = 0
    """The total number of attempts started.  The history is indexed by this counter."""
    external: bool = False
    """Whether another scheduler, such as Celery beat, computes ``next``.

    If so, the timetable's ``cron`` may be arbitrary text rather than a cron expression.
    """
    uncounted: int = 0
    """The number of attempts of the current run that do not count towards ``max_attempts``."""
    retry_at: int | None = None
    """When to retry the failed attempt; None to use the default backoff."""
    is_snoozed: bool = False
    """Whether the current attempt is postponed, to start again at ``Crashes.not_before``."""
    snoozes: int = 0
    """How many times the job has snoozed the current run."""
    disconnects: int = 0
    """The number of consecutive attempts of the current run that lost their database connection."""

    @classmethod
    def decode(cls, value: str | bytes) -> Self:
        """Decode a state, ignoring fields added by later releases.

        Raises InvalidValue if ``value`` is not a valid state.
        """
        if (state := decode(cls, value)) is None:
            raise InvalidValue(f"this is not the state of a schedule: {value!r:.100}")
        return state

    @classmethod
    def of(cls, item: HasValue | None) -> Self | None:
        """Decode a key's value.  Return None if the key is missing or does not hold a state."""
        return None if item is None else decode(cls, item.value)

    @property
    def pending(self) -> int | None:
        """The earliest time at which the next attempt can start; None while paused."""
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
        """Unpause the schedule, skipping the due times up to ``now``."""
        skips = self.paused and not self.external
        return evolve(self.skip_until(now) if skips else self, paused=False)

    def trigger(self, now: int) -> Self:
        """Request an extra run, unless one has already been requested."""
        return evolve(self, requested=self.requested or now)

    def with_timetable(self, timetable: Timetable, now: int) -> Self:
        """Switch to ``timetable`` after ``now``, keeping the earlier runs that are still due."""
        if self.external:  # we cannot compute the missed runs of another scheduler's timetable
            return evolve(self, timetable=timetable, next=timetable.after(now), external=False)
        # If this process's clock is behind, ``now`` may precede a run or a timetable change that
        # has already happened.  Never switch earlier than those.
        now = max(now, self.begun, *(end for _, end in self.former))
        if self.next > now:
            return evolve(self, timetable=timetable, next=timetable.after(now), former=())
        former = (*self.former, (self.timetable, now))[-FORMER_MAX:]
        return evolve(self, timetable=timetable, former=former)

    def skip_until(self, time: int) -> Self:
        """Advance the schedule past all due times up to and including ``time``."""
        if time < self.next:
            return self
        following = self._after(time)
        former = tuple((each, end) for each, end in self.former if end >= following)
        return evolve(self, next=following, begun=time, former=former)

    def begin(self, now: int, process: str, missed: Missed, offered_since: int) -> Self:
        """Start the pending attempt, and return the new state.

        If the ``missed`` policy skips the run, the new state's ``current`` is None.
        ``offered_since`` is the earliest time at which any of the running processes registered this
        schedule.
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
        """Claim the next run ahead of its due time."""
        return evolve(self.begin(self.next, process, "all", 0), is_early=True)

    def take_back(self) -> Self:
        """Undo :meth:`begin_early` before the job has started."""
        assert self.current is not None
        return evolve(self, current=None, next=self.current.due, count=self.count - 1)

    def end(self, ended: Attempt, is_retried: bool, retry_at: int | None = None) -> Self:
        """Record that the current attempt has returned, has raised, or has been given up."""
        state = evolve(self, is_early=False, is_snoozed=False, last=ended, retry_at=retry_at)
        if is_retried:
            return evolve(state, current=ended, failures=self.failures + 1)
        return evolve(state, current=None, failures=0, uncounted=0, snoozes=0, disconnects=0)

    def interrupt(self) -> Self:
        """Record that the process handed the attempt back, for example to shut down."""
        return evolve(self, is_early=False, uncounted=self.uncounted + 1)

    def snooze_counted(self) -> Self:
        """Snooze the run, but count its attempt towards ``max_attempts``."""
        return evolve(self, is_early=False, snoozes=self.snoozes + 1)

    def snooze(self) -> Self:
        return evolve(self.postpone(), snoozes=self.snoozes + 1)

    def postpone(self) -> Self:
        """Mark the current attempt to be started again later."""
        return evolve(self, is_early=False, is_snoozed=True)

    def _unused(self, time: int) -> int:
        """Return a due time for a triggered run, at or after ``time``, that no other run uses."""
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


def unknown_schedule(name: str) -> NotFound:
    return NotFound(f"there is no schedule {name!r}; the first process that runs it creates it")


class Crashes(msgspec.Struct, frozen=True, omit_defaults=True):
    """A schedule's crash counter and backoff.

    They have their own key, which exists from the first crash until an attempt returns or raises.
    """

    count: int
    """The value of ``State.count`` when this record was written.

    If ``State.count`` has changed since, this record is stale.
    """
    crashes: int = 0
    """The number of consecutive crashes."""
    not_before: int = 0
    is_over: bool = False
    """Whether the end of the latest attempt has already been recorded."""
    is_alone: bool = False
    """Whether the process is running no other job, so that a crash can be blamed on this one.

    The process sets this flag only if one more crash would make uring give up on the run.
    """

    @classmethod
    def of(cls, state: State, value: str | bytes | None) -> Self:
        """Decode the key's ``value``, or return an empty record if it is missing or stale."""
        found = decode(cls, value or "")
        return found if found is not None and found.count == state.count else cls(state.count)

    def one_more(self, now: int) -> Crashes:
        crashes = self.crashes + 1
        pause = crash_pause(crashes)
        return Crashes(self.count, crashes, pause and now + pause, is_over=True)


class Offer(msgspec.Struct, array_like=True, gc=False):
    """A process's registration for a schedule: its timetable's digest, and when it registered."""

    digest: str
    since: int


class WorkerInfo(msgspec.Struct, omit_defaults=True):
    """A process that runs schedules, and the schedules that it has registered, by name."""

    process: str
    schedules: dict[str, Offer]
    clock_ahead: int = 0
    """The process's clock minus the cluster's clock, in seconds; 0 if the skew is negligible."""

    @classmethod
    def decode(cls, value: str | bytes) -> Self:
        """Decode a worker's value.  An invalid value yields a worker without schedules."""
        return decode(cls, value) or cls("", {})


def run_id(name: str, due: int) -> str:
    """Return an ID for a run that is unique across all schedules and timers."""
    return f"{blake2b(name.encode(), digest_size=16).hexdigest()}-{due}"


def encode(value: State | Attempt | Crashes | WorkerInfo) -> str:
    return msgspec.json.encode(value).decode()


def progress(key: str, value: str | bytes) -> tuple[int, ...] | None:
    """Return a sortable tuple that shows how far a schedule had advanced in ``value``.

    An import compares these tuples, so that it never overwrites a newer value with an older one,
    which would repeat finished runs.  Return None unless ``key`` is a state key or a history key.
    """
    if key.startswith(HISTORY) and (attempt := decode(Attempt, value)):
        return (attempt.started,)
    if key.startswith(STATE) and (state := decode(State, value)):
        has_ended = state.current is None or state.current.ended is not None
        return state.begun, state.count, has_ended
    return None
