"""The options and the exceptions by which a job controls its retries."""

from __future__ import annotations

import random
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from attrs import frozen

from uring.client.arguments import check_number, check_seconds, check_timeout
from uring.client.errors import InvalidType, InvalidValue
from uring.recipes.retries import Rules, retry_pause

Backoff: TypeAlias = (
    tuple[float | timedelta, float | timedelta] | Callable[[int], float | timedelta] | None
)
"""The first and the longest delay, or a function of the number of failures."""
DELAY_SECONDS_MAX = 366 * 24 * 3600
JITTER = 0.15


class Snooze(Exception):
    """Raise this in a job to run it again after ``seconds``.

    Snoozing is not a failure, and does not count as a retry or an attempt.
    """

    def __init__(self, seconds: float | timedelta) -> None:
        self.seconds = check_delay("the time to snooze", seconds)
        super().__init__(self.seconds)


class GiveUp(Exception):
    """Raise this in a job to fail without further retries."""


@frozen
class Options:
    """The options for a job that fails, hangs or kills its process."""

    rules: Rules
    time_limit: float | None
    kills: bool
    backoff: Callable[[int], float | timedelta]

    @classmethod
    def check(
        cls,
        retries: int,
        max_attempts: int | None,
        time_limit: float | None,
        on_stuck: Literal["kill"] | None,
        backoff: Backoff = None,
    ) -> Options:
        """Return the options for the arguments of a user.  Raises ValueError or TypeError."""
        if max_attempts is not None:
            check_number("max_attempts", max_attempts, 1)
        if time_limit is not None:
            time_limit = check_timeout("time_limit", check_seconds("time_limit", time_limit, 0.001))
        if on_stuck not in (None, "kill"):
            raise InvalidValue(f'on_stuck must be "kill" or None, not {on_stuck!r}')
        rules = Rules(check_number("retries", retries), max_attempts)
        return cls(rules, time_limit, bool(on_stuck), _check_backoff(backoff))

    @property
    def silent_for(self) -> float | None:
        """How long a job may block the event loop, which then cannot enforce the time limit."""
        return None if self.kills else self.time_limit


def check_delay(name: str, delay: Any) -> float:
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    return check_seconds(name, seconds, 0, DELAY_SECONDS_MAX)


def default_backoff(failures: int) -> float:
    return retry_pause(failures) / 1000


def _check_backoff(backoff: Backoff) -> Callable[[int], float | timedelta]:
    if backoff is None or callable(backoff):
        return backoff or default_backoff
    if not isinstance(backoff, tuple | list) or len(backoff) != 2:
        raise InvalidType(
            "backoff must be the first and the longest delay in seconds, as in backoff=(5, 3600), "
            f"or a function of the number of failures; not {backoff!r}"
        )
    first, longest = (check_delay("a delay in backoff", each) for each in backoff)
    if first > longest:
        raise InvalidValue(f"in backoff={backoff!r}, the first delay exceeds the longest one")

    def exponential(failures: int) -> float:
        # Jobs that have failed together also spread out once they have reached the longest delay.
        lowest = min(first * 2.0 ** min(failures - 1, 64), longest * (1 - JITTER))
        return random.uniform(max(first, lowest), min(longest, lowest / (1 - JITTER)))

    return exponential
