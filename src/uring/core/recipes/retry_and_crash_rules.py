"""The rules for jobs that fail, hang or kill their process, which schedules and timers share.

A *crash* is an attempt whose process has died, or has lost its lease.  All jobs of that process
crash together, although only one of them may be the cause.  So a crash gives a run up only if the
job was running alone, and the client separates jobs that keep crashing from the others.
"""

from __future__ import annotations

from typing import Literal, TypeAlias

from attrs import frozen

RETRY_MS, RETRY_MS_MAX = 1000, 60_000
"""The backoff after a failure, which doubles each time, and its maximum."""
CRASH_MS, CRASH_MS_MAX = 3000, 300_000
"""The same after the second crash in a row.  This allows 4 crashes in 15 s, and 6 in a minute."""
SUSPECT_CRASHES = 2
"""A client runs only one job at a time that has crashed this often in a row."""
ISOLATED_CRASHES = 3
"""After this many, the last attempt that ``max_attempts`` allows gets the client to itself."""
ISOLATION_MS, ISOLATION_MS_MAX = 60_000, 3_600_000
"""How long other jobs wait for that attempt, which doubles with each crash, and the maximum."""

INTERRUPTION = "interrupted: "
"""The start of each error that is not the job's fault."""
INTERRUPTED = f"{INTERRUPTION}its process has ended, or has lost the run"
GIVEN_UP = "given up: its process has ended in the last attempt that max_attempts allows"
TIMED_OUT = "TimeoutError: the job has not ended within its time limit"

Outcome: TypeAlias = Literal["succeeded", "failed", "interrupted", "cancelled", "skipped"]


def outcome_of(error: str | None, is_skipped: bool = False) -> Outcome:
    if error is None:
        return "skipped" if is_skipped else "succeeded"
    return "interrupted" if error.startswith(INTERRUPTION) else "failed"


def retry_pause(failures: int) -> int:
    """Return the milliseconds between the last of so many failures and the next attempt."""
    return _doubled(RETRY_MS, failures - 1, RETRY_MS_MAX)


def crash_pause(crashes: int) -> int:
    """Return the milliseconds between the last of so many crashes in a row and the next attempt."""
    return _doubled(CRASH_MS, crashes - SUSPECT_CRASHES, CRASH_MS_MAX)


def isolation_time(crashes: int) -> int:
    """Return the milliseconds for which a last attempt runs alone after so many crashes."""
    return _doubled(ISOLATION_MS, crashes - ISOLATED_CRASHES, ISOLATION_MS_MAX)


def _doubled(first: int, times: int, maximum: int) -> int:
    return 0 if times < 0 else min(first << min(times, maximum.bit_length()), maximum)


@frozen
class Rules:
    """How often a run is retried.

    ``attempts`` counts the current attempt, but not those that their own process has interrupted.
    """

    retries: int = 0
    max_attempts: int | None = None

    def allows_retry(self, failures: int, attempts: int) -> bool:
        """Return whether a run is retried after so many failures."""
        return failures <= self.retries and not self.is_last(attempts)

    def is_last(self, attempts: int) -> bool:
        """Return whether ``max_attempts`` allows no further attempt."""
        return self.max_attempts is not None and attempts >= self.max_attempts

    def gives_up(self, attempts: int, was_alone: bool) -> bool:
        """Return whether a crash ends the run; ``was_alone`` if its client ran no other job."""
        return self.is_last(attempts) and was_alone
