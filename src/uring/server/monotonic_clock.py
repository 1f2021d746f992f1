"""Timers that do not depend on the wall clock."""

from __future__ import annotations

import time
from functools import partial
from typing import Any

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def monotonic_seconds() -> float:
    """Read a monotonic clock that, if possible, also counts while the machine is suspended.

    Otherwise, a node could not notice after a suspension that its state may be old.
    """
    return time.clock_gettime(_CLOCK)


def use_monotonic_time(reactor: Any) -> None:
    """Let ``reactor`` use the monotonic clock, also for calls that are already scheduled.

    Twisted uses ``time.time``.  If the wall clock were set back by an hour, heartbeats and
    time-outs would stop for an hour.
    """
    now = reactor.seconds()
    pending = [(call, call.getTime() - now) for call in reactor.getDelayedCalls()]
    # The same as monotonic_seconds, without a call in Python: a put reads the clock 25 times.
    reactor.seconds = partial(time.clock_gettime, _CLOCK)
    for call, remaining in pending:
        call.seconds = monotonic_seconds
        call.reset(max(0.0, remaining))
