"""The state of a rate limit, and its rules: the generic cell rate algorithm (GCRA).

Times are seconds since 1970.
"""

from __future__ import annotations

from typing import Self

from msgspec.structs import replace

from uring.recipes.stored import Stored

PREFIX = "rate-limits/"
SKEW_SECONDS_MAX = 3.0
"""A state that was written further in the future than this comes from a wrong clock."""


class State(Stored, frozen=True):
    written: float = 0
    busy_until: float = 0
    """The time at which all granted calls have been paid for: GCRA's theoretical arrival time."""
    paused_until: float = 0
    queue_end: float = 0
    """The time at which the next job that the limit has refused should come back."""

    def as_of(self, now: float) -> Self:
        """Return the state, shifted to this clock if its writer's clock was ahead."""
        ahead = self.written - now
        if ahead <= SKEW_SECONDS_MAX:
            return self
        times = (self.busy_until, self.paused_until, self.queue_end)
        return type(self)(now, *(each - ahead for each in times))

    @property
    def idle_from(self) -> float:
        """The time from which the key can be deleted."""
        return max(self.busy_until, self.paused_until)

    def reserve(self, now: float, cost: float, burst: float) -> tuple[Self, float]:
        """Return the state after a call, and the time of that call; the sizes are in seconds."""
        earliest = max(now, self.paused_until)
        busy_until = max(self.busy_until, earliest) + cost
        time = max(earliest, self.busy_until - (burst - cost))
        return replace(self, busy_until=busy_until), time

    def pause(self, until: float) -> Self:
        return replace(self, paused_until=max(self.paused_until, until))

    def enqueue(self, earliest: float, cost: float) -> tuple[Self, float]:
        """Return the state with one more refused job, and the time at which that comes back.

        This reserves nothing.  It only makes refused jobs come back at the rate of the limit.
        """
        time = max(self.queue_end, earliest)
        return replace(self, queue_end=time + cost), time
