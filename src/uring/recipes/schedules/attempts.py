"""The rules for jobs that fail, hang or end their process, which schedules and timers share.

A *crash* is an attempt whose process has died, or has lost its lease.  All jobs of that process
crash together, and only one of them may be the cause.  A job that has crashed repeatedly is a
*suspect*, and a client runs one suspect at a time, so that the others stop crashing with it.
"""

from __future__ import annotations

from attrs import frozen

RETRY_MS, RETRY_MS_MAX = 1000, 60_000
"""The pause before a failed run is repeated, which doubles each time, and its maximum."""
CRASH_MS, CRASH_MS_MAX = 3000, 300_000
"""The same after the second crash in a row.  This allows 4 crashes in 15 s, and 6 in a minute."""
SUSPECT_CRASHES = 2
GUILTY_CRASHES = SUSPECT_CRASHES + 2
"""So many crashes in a row count against a job even if other jobs ran beside it."""

INTERRUPTED = "interrupted: its process has ended, or has lost the run"
GIVEN_UP = "given up: its process has ended in the last attempt that max_attempts allows"
TIMED_OUT = "TimeoutError: the job has not ended within its time limit"


def retry_pause(failures: int) -> int:
    """Return the milliseconds between the last of so many failures and the next attempt."""
    return min(RETRY_MS << (failures - 1), RETRY_MS_MAX)


def crash_pause(crashes: int) -> int:
    """Return the milliseconds between the last of so many crashes in a row and the next attempt."""
    if crashes < SUSPECT_CRASHES:
        return 0
    return min(CRASH_MS << (crashes - SUSPECT_CRASHES), CRASH_MS_MAX)


@frozen
class Rules:
    """How often a run is repeated."""

    retries: int = 0
    max_attempts: int | None = None

    def allows_retry(self, failures: int) -> bool:
        """Tell whether a run is repeated after so many failures."""
        return failures <= self.retries and not self.is_last(failures)

    def is_last(self, attempt: int) -> bool:
        """Tell whether a crash in this attempt can end the run."""
        return self.max_attempts is not None and attempt >= self.max_attempts

    def gives_up(self, attempt: int, crashes: int, was_alone: bool) -> bool:
        """Tell whether a run ends with a crash; ``was_alone`` if its client ran no other job."""
        return self.is_last(attempt) and (was_alone or crashes >= GUILTY_CRASHES)
