"""Validates the filter arguments of ``list`` and ``cancel_many``."""

import math
from typing import Any

from uring.client.errors import InvalidValue
from uring.core.recipes.argument_checks import check_text
from uring.core.recipes.jobs.timer_arguments import check_concurrency_key
from uring.core.recipes.jobs.timer_filters import NO_KEY, TIMER_STATES, NoKey, TimerFilter

type KeyFilter = str | NoKey | None


def prefix_to_cancel(prefix: str | None, concurrency_key: KeyFilter, state: str | None) -> str:
    """Raise ValueError without any filter, since a variable that is None would empty the set."""
    if prefix is None and concurrency_key is None and state is None:
        raise InvalidValue(
            'give a prefix, concurrency_key or state; cancel_many("") cancels all timers, and '
            "concurrency_key=uring.client.NO_KEY those without a key"
        )
    return "" if prefix is None else prefix


def make_filter(now: float, prefix: str, concurrency_key: KeyFilter, state: Any) -> TimerFilter:
    """Raise ValueError or TypeError if an argument is invalid.  ``now`` is in seconds."""
    if state is not None and state not in TIMER_STATES:
        raise InvalidValue(f'state must be "given_up" or "due", not {state!r:.100}')
    key: str | NoKey | None
    if concurrency_key is NO_KEY:
        key = NO_KEY
    elif concurrency_key == "":
        raise InvalidValue("concurrency_key must not be empty; pass NO_KEY for timers without one")
    else:
        key = check_concurrency_key(concurrency_key)
    # Round as due times are rounded, so that a timer set with after=0 is due.
    return TimerFilter(check_text("prefix", prefix), key, state, math.ceil(now * 1000))
