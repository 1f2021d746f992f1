"""The state of a rate limit, and its rules: the generic cell rate algorithm (GCRA).

Times are seconds since 1970.  The stored ``busy_until`` is relative to the version of the key, so a
write of the same value reserves one call.  While a limit is busy, such writes do not conflict with
each other, whereas compare-and-swap would allow only one of them for each round trip.
"""

from __future__ import annotations

from typing import Self

from msgspec.structs import replace

from uring.recipes.stored_json import Stored

PREFIX = "rate-limits/"
SKEW_SECONDS_MAX = 3.0
"""A state that was written further in the future than this comes from a wrong clock."""
ROUNDING_SECONDS = 2e-6
VERSION_MAX = 1 << 31
"""Versions stop counting at twice this number, so from here on, nothing is relative to them."""


class State(Stored, frozen=True):
    written: float = 0
    busy_until: float = 0
    """The time at which all granted calls have been paid for: GCRA's theoretical arrival time."""
    paused_until: float = 0
    queue_end: float = 0
    """The time at which the next job that the limit has refused should come back."""
    interval: float = 0
    """The time that one call costs, and that each version of the key adds to ``busy_until``."""

    def at_version(self, version: int) -> Self:
        """Return the state that this stored value stands for in a key with ``version``."""
        return replace(self, busy_until=self.busy_until + version * self.interval)

    def for_version(self, version: int) -> Self:
        """Return the value to store; the inverse of :meth:`at_version`."""
        return self.at_version(-version) if version < VERSION_MAX else replace(self, interval=0)

    def is_like(self, other: Self) -> bool:
        """Return whether the states differ only by rounding."""
        is_close = abs(self.busy_until - other.busy_until) < ROUNDING_SECONDS
        return is_close and replace(self, busy_until=other.busy_until) == other

    def as_of(self, now: float) -> Self:
        """Return the state, shifted to this clock if its writer's clock was ahead."""
        ahead = self.written - now
        if ahead <= SKEW_SECONDS_MAX:
            return self
        times = (self.busy_until, self.paused_until, self.queue_end)
        busy_until, paused_until, queue_end = (each - ahead for each in times)
        return type(self)(now, busy_until, paused_until, queue_end, self.interval)

    @property
    def idle_from(self) -> float:
        """The time from which the key can be deleted."""
        return max(self.busy_until, self.paused_until)

    def reserve(self, now: float, cost: int, burst: int, interval: float) -> tuple[Self, float]:
        """Return the state after a call, and the time of that call."""
        earliest = max(now, self.paused_until)
        busy_until = max(self.busy_until, earliest) + cost * interval
        time = max(earliest, self.busy_until - (burst - cost) * interval)
        return replace(self, busy_until=busy_until, interval=interval), time

    def pause(self, until: float) -> Self:
        return replace(self, paused_until=max(self.paused_until, until))

    def enqueue(self, earliest: float, cost: float) -> tuple[Self, float]:
        """Return the state with one more refused job, and the time at which that comes back.

        This reserves nothing.  It only makes refused jobs come back at the rate of the limit.
        """
        time = max(self.queue_end, earliest)
        return replace(self, queue_end=time + cost), time
