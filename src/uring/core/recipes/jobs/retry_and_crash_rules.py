"""The rules for jobs that fail, hang or kill their process, shared by schedules and timers.

An attempt *crashes* if its process dies or loses its lease.  All jobs in that process crash
together, although only one of them may be the cause.  A crash therefore makes uring give up on a
run only if the job was running alone, and the client isolates jobs that keep crashing from the
others.
"""

from typing import Literal

import msgspec
from attrs import frozen

from uring.utils.backoff import backoff_delay

RETRY_MS = 1000
"""The initial backoff after a failed attempt.  It doubles with each failure."""
RETRY_MS_MAX = 60_000
CRASH_MS = 3000
"""The initial backoff after a crash, which applies from the second consecutive crash.

With this value, a job can crash at most 4 times in 15 seconds, and 6 times in a minute.
"""
CRASH_MS_MAX = 300_000
SUSPECT_CRASHES = 2
"""After this many consecutive crashes, a job is suspected of killing its process.

A client runs only one such job at a time.
"""
ISOLATED_CRASHES = 3
"""The number of consecutive crashes after which a job's final attempt runs in isolation.

The final attempt is the last one that ``max_attempts`` allows.  In isolation, the client runs no
other job at the same time.
"""
ISOLATION_MS = 60_000
"""The maximum time for which an attempt that runs in isolation keeps other jobs from starting.  The
time doubles with each further crash."""
ISOLATION_MS_MAX = 3_600_000
DISCONNECTS_EXCUSED = 2
"""How many consecutive attempts can lose their database connection without counting as failures.

A failover is no fault of the job, but a job that breaks its connection every time must give up.
"""
HANGING_SECONDS = 300
"""How long a timer's job without a time limit may run before it is suspected of hanging."""

INTERRUPTION = "interrupted: "
"""The prefix of the error message of an attempt that ended through no fault of the job."""
INTERRUPTED = f"{INTERRUPTION}its process has ended, or has lost the run"
GIVEN_UP = "given up: its process has ended in the last attempt that max_attempts allows"
TIMED_OUT = "TimeoutError: the job has not ended within its time limit"
SHORT_ERROR_BYTES = 120

type Outcome = Literal["succeeded", "failed", "interrupted", "cancelled", "skipped"]


def outcome_of(error: str | None, is_skipped: bool = False) -> Outcome:
    if error is None:
        return "skipped" if is_skipped else "succeeded"
    return "interrupted" if error.startswith(INTERRUPTION) else "failed"


def short_error(error: str) -> str:
    """Return ``error``, cut if necessary so that its JSON takes at most ``SHORT_ERROR_BYTES``."""
    short = error
    length = SHORT_ERROR_BYTES - len('"..."')
    while len(msgspec.json.encode(short)) > SHORT_ERROR_BYTES:
        short = f"{error[:length]}..."
        length -= 1
    return short


def retry_pause(failures: int) -> int:
    """Return the backoff in milliseconds after the given number of failed attempts."""
    return _doubled(RETRY_MS, failures - 1, RETRY_MS_MAX)


def crash_pause(crashes: int) -> int:
    """Return the backoff in milliseconds after the given number of consecutive crashes."""
    return _doubled(CRASH_MS, crashes - SUSPECT_CRASHES, CRASH_MS_MAX)


def isolation_time(crashes: int) -> int:
    """Return how many milliseconds a job's final attempt may keep other jobs from starting."""
    return _doubled(ISOLATION_MS, crashes - ISOLATED_CRASHES, ISOLATION_MS_MAX)


def _doubled(first: int, times: int, maximum: int) -> int:
    return 0 if times < 0 else int(backoff_delay(times, first, maximum))


@frozen
class Rules:
    """A job's retry policy.

    The methods' ``attempts`` argument includes the current attempt.  It excludes attempts that the
    process interrupted deliberately, for example to shut down.
    """

    retries: int = 0
    max_attempts: int | None = None

    def allows_retry(self, failures: int, attempts: int) -> bool:
        """Return whether a run should be retried after ``failures`` failed attempts."""
        return failures <= self.retries and not self.is_last(attempts)

    def is_last(self, attempts: int) -> bool:
        """Return whether ``max_attempts`` allows no further attempt."""
        return self.max_attempts is not None and attempts >= self.max_attempts

    def gives_up(self, attempts: int, was_alone: bool) -> bool:
        """Return whether to give up the run after a crash.

        ``was_alone`` is true if the process was running no other job that could have caused the
        crash.
        """
        return self.is_last(attempts) and was_alone
