"""Computes the delay between a job's failure and its retry."""

import random
from collections.abc import Callable
from datetime import timedelta
from typing import Any

from uring.client.errors import InvalidType, InvalidValue
from uring.core.recipes.argument_checks import check_seconds
from uring.core.recipes.jobs.retry_and_crash_rules import retry_pause
from uring.utils.backoff import backoff_delay

type Backoff = (
    tuple[float | timedelta, float | timedelta] | Callable[[int], float | timedelta] | None
)
"""A (first, longest) pair of retry delays, or a function that maps a failure count to a delay."""
DELAY_SECONDS_MAX = 366 * 24 * 3600
JITTER = 0.15


def check_delay(name: str, delay: Any, least: float = 0) -> float:
    return check_seconds(name, delay, least, DELAY_SECONDS_MAX)


def default_backoff(failures: int) -> float:
    return retry_pause(failures) / 1000


def check_backoff(backoff: Backoff) -> Callable[[int], float | timedelta]:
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
        if not first and failures == 1:
            return 0.0
        # Doubling a first delay of zero would stay at zero, so the second delay is one second.
        # Leave room for jitter below the longest delay.  Otherwise, jobs that failed together would
        # all retry at the same time once they reach that delay.
        lowest = backoff_delay(failures - 1, first or 0.5, longest * (1 - JITTER))
        return random.uniform(max(first, lowest), min(longest, lowest / (1 - JITTER)))

    return exponential
