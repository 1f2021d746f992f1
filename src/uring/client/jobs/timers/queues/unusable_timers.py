"""Reports the timers that this worker cannot run, and leaves to other workers.

The nodes cannot notice them.  In a set with limits, a skipped timer seems to wait for its limit,
and a timer that keeps being postponed is never late.  ``health()`` does not fail, because the other
timers still run, and a restart would not help.
"""

from typing import NamedTuple

from uring.client.context import Context
from uring.client.jobs.clock import JobClock
from uring.client.problems import LapsingProblem, Problem
from uring.core.recipes.jobs.due_times import is_known_zone
from uring.core.recipes.jobs.timer_status import is_late
from uring.core.recipes.jobs.timers import Entry
from uring.core.recipes.values import Value

CHECK_SECONDS = 10.0
_TZDATA = "upgrade the tzdata package and restart the worker"


class _Skipped(NamedTuple):
    time: int
    name: str
    zone: str | None
    """The unknown time zone, or None if the index entry is unreadable."""

    @property
    def reason(self) -> str:
        if self.zone is None:
            return "its index entry is unreadable; cancel the timer and set it again"
        return f"it does not know the time zone {self.zone!r:.100}; {_TZDATA}"


class UnusableTimers:
    def __init__(self, context: Context, clock: JobClock, name: str) -> None:
        subject = f"the worker for the timers {name!r}"
        self._runtime = context.runtime
        self._clock = clock
        self._skipped: dict[str, _Skipped] = {}
        """The index entries that this worker has skipped and that still exist, by index key."""
        self._logged_zones: set[str] = set()
        self._late = Problem(context, subject, fails_health=False)
        self._postponed = LapsingProblem(context, subject, fails_health=False)

    def read_entry(self, key: str, value: Value, time: int, name: str) -> Entry | None:
        """Decode an index entry, or return None if this worker must skip the timer."""
        entry = Entry.decode(value)
        zone = None if entry is None else entry.zone
        if entry is not None and (not zone or is_known_zone(zone)):
            self.forget(key)
            return entry
        self._skipped[key] = _Skipped(time, name, zone)
        if zone and zone not in self._logged_zones:
            self._logged_zones.add(zone)
            self._runtime.log.error(
                "this worker leaves the timers in the time zone {zone!r} to other workers, "
                f"because it does not know the zone; {_TZDATA}",
                zone=zone,
            )
        return None

    def forget(self, key: str) -> None:
        self._skipped.pop(key, None)

    def forget_index(self, prefix: str) -> None:
        """Forget the entries of an index that is about to be read again."""
        self._skipped = {key: it for key, it in self._skipped.items() if not key.startswith(prefix)}

    def note_unreadable_record(self, name: str, next_try_in: float) -> None:
        reason = "its record is unreadable; upgrade uring, or cancel the timer"
        self._postponed.report(f"cannot run the timer {name!r:.100}: {reason}", next_try_in)

    async def run(self) -> None:
        """Check regularly whether a skipped timer is late, until cancelled."""
        while True:
            await self._runtime.sleep(CHECK_SECONDS)
            now = self._clock.now_ms()
            late = next((it for it in self._skipped.values() if is_late(it.time, now)), None)
            if late is None:
                self._late.resolve()
            else:
                self._late.report(f"cannot run the timer {late.name!r:.100}: {late.reason}")

    def close(self) -> None:
        self._late.resolve()
        self._postponed.resolve()
