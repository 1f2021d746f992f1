"""Validates the name and the numbers of a rate limit."""

import math
from datetime import timedelta

from uring.core.rate_limits.errors import REFILL_SECONDS_MAX
from uring.core.recipes.argument_checks import check_length, check_number, check_seconds, check_text
from uring.core.recipes.errors import InvalidType, InvalidValue
from uring.core.recipes.rate_limits import PREFIX, LimitedCall


def check_limit_name(name: str) -> str:
    what = "the name of a rate limit"
    if not check_length(what, check_text(what, name), len(PREFIX)):
        raise InvalidValue(f"{what} must not be empty")
    return name


def check_duration(name: str, duration: float | timedelta, least: float) -> float:
    return check_seconds(name, duration, least, 366 * 24 * 3600)


def call_interval(rate: float, per: float | timedelta, burst: int) -> float:
    """Return the seconds between two calls at this rate."""
    if isinstance(rate, bool) or not isinstance(rate, int | float):
        raise InvalidType(f"rate must be a number of calls, not {rate!r}")
    if not 0 < rate < math.inf:
        raise InvalidValue(f"rate must be a positive number of calls, not {rate!r}")
    interval = check_duration("per", per, 0.001) / rate
    if check_number("burst", burst, 1) * interval > REFILL_SECONDS_MAX:
        raise InvalidValue(f"rate={rate!r} is too low: a burst would take more than 100 years")
    return interval


def limited_call(cost: int, burst: int, interval: float) -> LimitedCall:
    if check_number("cost", cost, 1) > burst:
        raise InvalidValue(f"cost={cost} can never be granted with burst={burst}")
    return LimitedCall(cost, burst, interval)
