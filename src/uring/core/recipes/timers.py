"""The keys of timers, their values, and the rules by which these change.

Each timer has a :class:`Record`.  Unless it is given up, it also has either an entry in an index
of due times or a :class:`ClaimInfo`, and every transaction preserves this.  A claim has no lease,
so that a worker's death cannot lose a timer.  Times are in milliseconds since 1970.

The timers that have a concurrency key are in the indexes of ``keyed_timers.py``.
"""

from __future__ import annotations

from typing import Any, Literal, Self

import msgspec
from msgspec.structs import replace

from uring.core.recipes.due_times import Timetable, latest_due
from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.keyed_timers import TIME_DIGITS, KeyedIndex, Position
from uring.core.recipes.locks import lock_key
from uring.core.recipes.retry_and_crash_rules import (
    GIVEN_UP,
    INTERRUPTED,
    Rules,
    crash_pause,
)
from uring.core.recipes.stored_json import Stored

PREFIX = "timers/"
SET_NAME_BYTES_MAX = 200
NAME_BYTES_MAX = 1024


class Entry(Stored, frozen=True):
    """The value of a key in the index of due times."""

    id: str
    crashes: int = 0
    zone: str | None = None
    """None for UTC.  Workers that do not know the zone leave the timer to the others."""


class Failure(Stored, frozen=True):
    """The value of a key in the index of the timers whose last attempt has failed or crashed."""

    error: str
    crashes: int = 0
    failed: bool = False
    moved_on: bool = False
    """Whether a recurring timer has left the failed run for its next one; not stored before 0.6."""


class ClaimInfo(Stored, frozen=True):
    """An attempt that a worker has begun."""

    id: str
    """The ID of the timer, which may have been set again since."""
    lease: int
    process: str
    started: int
    number: int = 0
    """Tells the claims of one worker apart."""
    is_alone: bool = False
    """Whether the client runs no other job; only stored if a crash can end the run."""
    merges: bool = False
    """Whether the worker preserves changes to the record during the run; 0.4 overwrites them."""
    concurrency_key: str | None = None
    slot: int = 0
    """The slot that the run has taken, if it has a key.  The record's key may have changed."""


class WorkerInfo(Stored, frozen=True):
    """The value of a worker's key."""

    process: str
    clock_ahead: int = 0
    """The seconds by which its clock is ahead of the cluster's, if that is too much."""
    per_key: int | None = None
    has_rate_limit: bool = False
    runs_keyed: bool = False
    """Whether it runs timers that have a concurrency key; workers before 0.6 do not."""
    obeys_pause: bool = False


class Pause(Stored, frozen=True):
    """The value of the key that exists while a set is paused."""

    since: int
    by: str


class Record(Stored, frozen=True):
    """A timer."""

    id: str
    """Changes when the timer is replaced, but not when it is set again with the same timetable."""
    due: int
    start: int
    """The time of the next attempt."""
    timetable: Timetable
    """A timer for one time has only the zone."""
    missed: Literal["all", "last"] = "last"
    data: msgspec.Raw = msgspec.Raw(b"null")
    attempts: int = 0
    """The number of attempts for ``due`` that are over."""
    failures: int = 0
    """The number of those that have failed."""
    crashes: int = 0
    """The number of crashes in a row, also for earlier due times."""
    error: str | None = None
    """The error of the last attempt."""
    failed: bool = False
    """Whether a timer for one time is given up."""
    uncounted: int = 0
    """The number of attempts for ``due`` that do not count towards ``max_attempts``."""
    is_padded: bool = False
    """Whether ``attempts`` is 1 instead of 0, so that workers of 0.4 do not move ``due`` on."""
    failed_due: int | None = None
    """The due time of a recurring timer's last run, if that was given up."""
    traceback: str | None = None
    """The end of the traceback that belongs to ``error``."""
    snoozes: int = 0
    """How often the job has snoozed its run for ``due``."""
    concurrency_key: str | None = None
    trace: Any = None
    """The trace context of the call that has set the timer.  No value makes the timer unusable."""

    @property
    def is_recurring(self) -> bool:
        return self.timetable.cron is not None or self.timetable.every is not None

    @property
    def past_attempts(self) -> int:
        return self.attempts - self.is_padded

    @property
    def counted_attempts(self) -> int:
        return self.attempts - self.uncounted

    @property
    def entry(self) -> Entry:
        zone = self.timetable.zone
        return Entry(self.id, self.crashes, None if zone == "UTC" else zone)

    @property
    def run_id(self) -> str:
        return f"{self.id}-{self.due}"

    def decode_data(self) -> Any:
        """Raises InvalidValue."""
        try:
            return msgspec.json.decode(self.data)
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidValue(f"the data of the timer cannot be read: {error}") from None

    def continues(self, old: Record | None) -> bool:
        """Return whether setting this timer keeps the state of ``old``."""
        if old is None or old.failed or not self.is_recurring:
            return False
        return self.timetable.has_same_times(old.timetable)

    def with_options_of(self, other: Record) -> Self:
        """Return this state, with the options and the data of ``other``."""
        return replace(
            self,
            timetable=other.timetable,
            missed=other.missed,
            data=other.data,
            concurrency_key=other.concurrency_key,
            trace=other.trace,
        )

    def begin(self, now: int) -> Self:
        """Count an attempt that starts ``now``.  Raises InvalidValue for an unusable timetable."""
        due = self.due
        if self.is_recurring:
            self.timetable.after(due)  # raise now, and not after the job has run
            if self.missed == "last" and not self.attempts:
                due = latest_due(self.timetable.after, due, now)
        return replace(self, due=due, attempts=self.past_attempts + 1, is_padded=False)

    def interrupt(self, until: int = 0) -> Self:
        """Record that the worker has given the attempt back, for example at its shutdown."""
        return replace(self, start=max(self.start, until), uncounted=self.uncounted + 1)

    def postpone(self, until: int) -> Self:
        """Take the attempt back, and start it again later."""
        return replace(self, start=until)._with_attempts(self.attempts - 1)

    def snooze(self, until: int) -> Self:
        """Postpone the attempt at the job's request.  The timer then does not count as failed."""
        snoozed = replace(self, crashes=0, error=None, traceback=None, snoozes=self.snoozes + 1)
        return snoozed.postpone(until)

    def retry(self, now: int) -> Self:
        """Make the failed run due ``now``; return this record itself if there is none."""
        if self.failed:
            again = replace(self, failed=False, uncounted=self.attempts)
        elif self.error is not None and self.attempts:  # it waits for its next retry
            return replace(self, start=now) if self.start > now else self
        elif self.failed_due is not None:
            earlier = replace(self, due=self.failed_due, failed_due=None, uncounted=0, snoozes=0)
            again = earlier._with_attempts(0)
        else:
            return self
        return replace(again, start=now, failures=0, crashes=0, error=None, traceback=None)

    def trigger(self, now: int) -> Self:
        """Start the next attempt ``now``.  Between its runs, a recurring timer gets another one."""
        if self.failed:
            return self.retry(now)
        if self.start <= now:
            return self
        # By a clock that is behind, an additional run would bring back a finished due time.
        if self.is_recurring and not self.attempts and self.timetable.after(now - 1) == self.due:
            return replace(self, due=now, start=now)
        return replace(self, start=now)

    def _with_attempts(self, attempts: int) -> Self:
        return replace(self, attempts=max(1, attempts), is_padded=not attempts)

    def end(self, now: int, error: str | None, retry_in: int | None, exits: bool) -> Self | None:
        """Record the end of the attempt; return None if nothing is left of the timer."""
        if error is None and not self.is_recurring:
            return None
        crashes = self.crashes + 1 if exits else 0
        ended = replace(self, error=error, crashes=crashes, failures=self.failures + 1)
        if retry_in is None:
            return ended._leave_due(now)
        return replace(ended, start=now + max(retry_in, crash_pause(crashes)))

    def crash(self, now: int, rules: Rules, was_alone: bool) -> Self:
        """Record that the process of the attempt has died, or has lost its lease."""
        crashed = replace(self, crashes=self.crashes + 1, error=INTERRUPTED, traceback=None)
        if rules.gives_up(self.counted_attempts, was_alone):
            return replace(crashed, error=GIVEN_UP)._leave_due(now)
        return replace(crashed, start=crashed._after_pause(self.start, now))

    def _leave_due(self, now: int) -> Self:
        if not self.is_recurring:
            return replace(self, failed=True)
        due = self.timetable.after(self.due)
        # A timer that is catching up queues behind those that are due already.
        start = self._after_pause(max(due, now), now)
        failed_due = None if self.error is None else self.due
        fresh = replace(self, attempts=0, failures=0, uncounted=0, snoozes=0)
        return replace(fresh, due=due, start=start, failed_due=failed_due)

    def _after_pause(self, time: int, now: int) -> int:
        pause = crash_pause(self.crashes)
        return max(time, now + pause) if pause else time


class Keys:
    """The keys of one set of timers, which docs/reference/schedules.md describes."""

    def __init__(self, name: str) -> None:
        self.prefix = f"{PREFIX}{name}/"
        self.timer = f"{self.prefix}timer/"
        self.due = f"{self.prefix}due/"
        self.run = f"{self.prefix}run/"
        self.failed = f"{self.prefix}failed/"
        self.worker = f"{self.prefix}worker/"
        self.options = f"{self.prefix}options"
        self.history = f"{self.prefix}history/"
        self.expiry = f"{self.prefix}expiry/"
        self.full = f"{self.prefix}full/"
        self.paused = f"{self.prefix}paused"
        self.ending = f"{self.prefix}ending/"
        self.outbox = f"{self.prefix}outbox/"
        self.keyed = KeyedIndex(self.prefix)

    def worker_key(self, lease: int) -> str:
        return lock_key(self.worker.removesuffix("/"), lease)

    def full_key(self, lease: int) -> str:
        return lock_key(self.full.removesuffix("/"), lease)

    def due_before(self, time: int) -> str:
        """Return the end of the range of the index that has the times before ``time``."""
        return f"{self.due}{time:0{TIME_DIGITS}}"

    def due_key(self, name: str, time: int) -> str:
        return f"{self.due_before(time)}/{name}"

    def entry_keys(self, name: str, time: int, concurrency_key: str | None) -> tuple[str, ...]:
        """Return the keys that a waiting timer has in the indexes."""
        if concurrency_key is None:
            return (self.due_key(name, time),)
        return self.keyed.entry_keys(Position(concurrency_key, time, name))

    def entries(self, name: str, record: Record) -> dict[str, str]:
        """Return the index entries of a waiting timer."""
        keys = self.entry_keys(name, record.start, record.concurrency_key)
        return dict.fromkeys(keys, record.entry.encode())

    def slot_key(self, claim: ClaimInfo) -> str | None:
        """Return the slot that a claim has taken, or None for a timer without a concurrency key."""
        key = claim.concurrency_key
        return None if key is None else self.keyed.slot_key(key, claim.slot)

    def expiry_key(self, name: str, time: int) -> str:
        return f"{self.expiry}{time:0{TIME_DIGITS}}/{name}"

    def parse_due(self, key: str, index: str | None = None) -> tuple[int, str]:
        """Return the time and the name in a key of ``due`` or ``index``.  Raises InvalidValue."""
        time, _, name = key.removeprefix(index or self.due).partition("/")
        if len(time) != TIME_DIGITS or not time.isdecimal():
            raise InvalidValue(f"{key!r} is not the key of a due time")
        return int(time), name

    def changes(
        self, name: str, old: Record | None, new: Record | None, is_running: bool = False
    ) -> dict[str, str | None]:
        """Return the keys to store, and with None those to delete, to replace a timer.

        A timer that ``is_running`` enters the index when its claim is deleted.
        """
        changes = {self.timer + name: None if new is None else new.encode()}
        if old is not None and not (old.failed or is_running):
            changes |= dict.fromkeys(self.entry_keys(name, old.start, old.concurrency_key))
        if old is not None and old.error is not None:
            changes[self.failed + name] = None
        if new is not None and not (new.failed or is_running):
            changes |= self.entries(name, new)
        if new is not None and new.error is not None:
            moved_on = new.is_recurring and not new.past_attempts
            failure = Failure(new.error, new.crashes, new.failed, moved_on)
            changes[self.failed + name] = failure.encode()
        return changes

    def overwrite(self, name: str, new: Record | None) -> dict[str, str | None]:
        """Return the changes that replace a timer in any state.  Workers correct the index."""
        return self.changes(name, None, new) | {self.failed + name: None}

    def release(self, name: str, old: Record | None, new: Record | None) -> dict[str, str | None]:
        """Return the changes that replace a timer when its claim is deleted."""
        changes = self.changes(name, old, new, is_running=True)
        if new is not None and not new.failed:
            changes |= self.entries(name, new)
        return changes
