"""The options and exceptions that control how a job is retried."""

import math
from collections.abc import Callable
from datetime import timedelta
from typing import Literal

from attrs import frozen

from uring.client.errors import InvalidValue
from uring.client.jobs.backoff import Backoff, check_backoff, check_delay
from uring.core.recipes.argument_checks import check_number, check_seconds, check_timeout
from uring.core.recipes.jobs.retry_and_crash_rules import Rules


class Snooze(Exception):
    """Raise this in a job to run the job again after ``seconds``, a number or a timedelta.

    Snoozing is not a failure, and does not count as a retry or an attempt.  A negative delay counts
    as 0, since a computed delay may have just passed.

    An ``ExceptionGroup`` snoozes the job if it contains only ``Snooze`` and ``RateLimited``, and
    gives the run up if it contains ``GiveUp``.
    """

    def __init__(self, seconds: float | timedelta) -> None:
        self.seconds = max(0.0, check_delay("the time to snooze", seconds, -math.inf))
        super().__init__(self.seconds)


class GiveUp(Exception):
    """Raise this in a job to make the run fail without any further retries."""


@frozen
class Options:
    """The options that say what happens when a job fails, hangs or crashes its process."""

    rules: Rules
    time_limit: float | None
    kills: bool
    backoff: Callable[[int], float | timedelta]
    shutdown_timeout: float | None = None

    @classmethod
    def check(
        cls,
        retries: int,
        max_attempts: int | None,
        time_limit: float | timedelta | None,
        on_stuck: Literal["kill"] | None,
        backoff: Backoff = None,
        shutdown_timeout: float | timedelta | None = None,
    ) -> Options:
        if max_attempts is not None:
            check_number("max_attempts", max_attempts, 1)
        if time_limit is not None:
            time_limit = check_timeout("time_limit", check_seconds("time_limit", time_limit, 0.001))
        if on_stuck not in (None, "kill"):
            raise InvalidValue(f'on_stuck must be "kill" or None, not {on_stuck!r}')
        rules = Rules(check_number("retries", retries), max_attempts)
        shutdown_timeout = check_timeout("shutdown_timeout", shutdown_timeout)
        return cls(rules, time_limit, bool(on_stuck), check_backoff(backoff), shutdown_timeout)

    @property
    def silent_for(self) -> float | None:
        """How long a job may block the event loop before its lease stops being renewed.

        A blocked loop cannot enforce the time limit itself, so the lease is left to expire instead.
        """
        return None if self.kills else self.time_limit
