"""Validates the filter arguments of ``list`` and ``cancel_many``."""

from __future__ import annotations

import math
from typing import Any, TypeAlias

from uring.client.argument_checks import check_text
from uring.client.errors import InvalidValue
from uring.client.jobs.timers.editing.none_key import ANY_KEY, AnyKey
from uring.client.jobs.timers.records import check_concurrency_key
from uring.core.recipes.timer_filters import NO_KEY, TIMER_STATES, NoKey, TimerFilter

KeyFilter: TypeAlias = str | NoKey | AnyKey | None


def make_filter(now: float, prefix: str, concurrency_key: KeyFilter, state: Any) -> TimerFilter:
    """Raise ValueError or TypeError if an argument is invalid.  ``now`` is in seconds."""
    if state is not None and state not in TIMER_STATES:
        raise InvalidValue(f'state must be "given_up" or "due", not {state!r:.100}')
    key: str | NoKey | None
    if concurrency_key is ANY_KEY:
        key = None
    elif concurrency_key is NO_KEY:
        key = NO_KEY
    elif concurrency_key == "":
        raise InvalidValue("concurrency_key must not be empty; pass NO_KEY for timers without one")
    else:
        key = check_concurrency_key(concurrency_key)
    # Round as due times are rounded, so that a timer set with after=0 is due.
    return TimerFilter(check_text("prefix", prefix), key, state, math.ceil(now * 1000))
