"""The state of a rate limit, and its rules: the generic cell rate algorithm (GCRA).

Times are seconds since 1970.  The stored ``busy_until`` is relative to the version of the key, so a
write of the same value reserves one call.  While a limit is busy, such writes do not conflict with
each other, whereas compare-and-swap would allow only one of them for each round trip.

A slot is reserved only shortly before its time, so a process that dies wastes little.
"""

from __future__ import annotations

from typing import NamedTuple, Self

from msgspec.structs import replace

from uring.core.recipes.stored_json import Stored

PREFIX = "rate-limits/"
SKEW_SECONDS_MAX = 3.0
"""A state that was written further in the future than this comes from a wrong clock."""
ROUNDING_SECONDS = 2e-6
VERSION_MAX = 1 << 31
"""Versions stop counting at twice this number, so from here on, nothing is relative to them."""
HORIZON_SECONDS_MAX = 0.5
"""How far ahead a slot can be reserved."""
POSTPONE_SECONDS = 30.0
"""A postponed job tries again after this time, because the limit may have been raised."""
POSTPONE_SPACING_SECONDS = 0.05
"""The time between two such tries, which keeps a large backlog from overloading its workers."""
TURN_SECONDS_MIN = 1.0
"""The time that a postponed job may need to start and to reach its call."""


class Call(NamedTuple):
    """The cost of a call, and the limit as its caller has configured it."""

    cost: int
    burst: int
    interval: float

    @property
    def seconds(self) -> float:
        """The time in which the limit recovers from this call."""
        return self.cost * self.interval


class Postponed(Stored, frozen=True):
    """The jobs that the limit has refused, and that will try again.

    Such a job would never find a free slot while other callers wait, because those reserve each
    slot in advance.  So time is divided into turns, and every other turn is left to the jobs.
    """

    until: float
    wait: float
    """How long the jobs wait for a slot.  Only callers that wait longer give way to them."""
    turn: float

    def turn_end(self, time: float) -> float:
        """Return the end of the jobs' turn, or ``time`` itself if it is not in such a turn."""
        turn = max(self.turn, TURN_SECONDS_MIN)
        number = time // turn
        return time if number % 2 else max(time, min((number + 1) * turn, self.until))


class State(Stored, frozen=True):
    written: float = 0
    busy_until: float = 0
    """The time at which all granted calls have been paid for: GCRA's theoretical arrival time."""
    paused_until: float = 0
    queue_end: float = 0
    """The time at which the next job that the limit has refused should come back."""
    interval: float = 0
    """The time that one call costs, and that each version of the key adds to ``busy_until``."""
    postponed: Postponed | None = None
    has_horizon: bool = False
    """False after a write by release 0.5, whose callers reserve slots arbitrarily far ahead."""

    # -- the stored value ------------------------------------------------------------------------

    def at_version(self, version: int) -> Self:
        """Return the state that this stored value stands for in a key with ``version``."""
        return replace(self, busy_until=self.busy_until + version * self.interval)

    def for_version(self, version: int) -> Self:
        """Return the value to store; the inverse of :meth:`at_version`."""
        return self.at_version(-version) if version < VERSION_MAX else self.for_any_version()

    def for_any_version(self) -> Self:
        """Return a value that stands for this state whatever the version of its key is."""
        return replace(self, interval=0)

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
        return type(self)(
            now, busy_until, paused_until, queue_end, self.interval, has_horizon=self.has_horizon
        )

    @property
    def idle_from(self) -> float:
        """The time from which the key can be deleted."""
        return max(self.busy_until, self.paused_until)

    # -- calls -----------------------------------------------------------------------------------

    def slot(self, now: float, call: Call) -> float:
        """Return the earliest time at which the limit allows ``call``."""
        has_room = self.busy_until - (call.burst - call.cost) * call.interval
        return max(now, self.paused_until, has_room)

    def reserve(self, now: float, call: Call) -> tuple[Self, float]:
        """Return the state after a call, and the time of that call."""
        busy_until = max(self.busy_until, now, self.paused_until) + call.seconds
        after = replace(self, busy_until=busy_until, interval=call.interval, has_horizon=True)
        return after, self.slot(now, call)

    def reservable_from(self, now: float, call: Call, waiting_since: float) -> float:
        """Return the time from which a caller may reserve the next slot.

        The horizon grows with the number of slots that the caller has waited for, so processes take
        turns.  It ignores the cost, or cheap calls would starve expensive ones.
        """
        if not self.has_horizon and now - waiting_since > call.interval:
            return now  # callers without a horizon would take every slot
        slot = self.slot(now, call._replace(cost=1))
        waited = max(0.0, slot - waiting_since)
        seniority = waited / (waited + 4 * call.interval) if waited else 0
        return slot - HORIZON_SECONDS_MAX * (1 + seniority) / 2

    def refund(self, now: float, call: Call, slot: float) -> Self:
        """Return the state without a call that was reserved for ``slot``, and was not made.

        Later calls keep their times, so only the part of the cost that outlasts them is returned.
        """
        if self.interval not in (0, call.interval):  # the cost may have been converted
            return self
        latest = max(slot, self.slot(now, call._replace(cost=0)))
        unused = slot + call.seconds - latest
        return replace(self, busy_until=self.busy_until - unused) if unused > 0 else self

    def at_rate(self, now: float, interval: float) -> Self:
        """Return the state in which earlier calls cost only ``interval``, if the limit was raised.

        Slots within the horizon may be reserved, so they stay as they are.
        """
        fixed = max(now, self.paused_until) + HORIZON_SECONDS_MAX
        if interval >= self.interval or self.busy_until <= fixed:
            return self
        owed = (self.busy_until - fixed) * interval / self.interval
        return replace(self, busy_until=fixed + owed, interval=interval)

    def pause(self, until: float) -> Self:
        return replace(self, paused_until=max(self.paused_until, until))

    # -- postponed jobs --------------------------------------------------------------------------

    def postpone(self, now: float, slot: float, cost: float, wait: float) -> tuple[Self, float]:
        """Return the state with one more refused job, and the time at which that comes back.

        This reserves nothing.  It only makes refused jobs come back at the rate of the limit, or
        sooner if that would take longer than ``POSTPONE_SECONDS``.

        :param slot: The time at which the limit has room for the job's call.
        :param cost: The seconds that this call costs.
        :param wait: The seconds that the job was willing to wait.
        """
        latest = max(now, self.paused_until) + POSTPONE_SECONDS
        others = self.postponed if self.postponed and self.postponed.until > now else None
        # If no job was refused lately, those in a long queue may have been cancelled.
        queue_end = self.queue_end if others else min(self.queue_end, latest)
        time = max(queue_end, min(slot, latest))
        spacing = min(cost, max(latest - time, POSTPONE_SPACING_SECONDS))
        until = min(time, latest) + TURN_SECONDS_MIN
        jobs = Postponed(until, wait, 2 * cost)
        if others:
            jobs = Postponed(
                max(until, others.until), max(wait, others.wait), max(jobs.turn, others.turn)
            )
        return replace(self, queue_end=time + spacing, postponed=jobs), time

    def gives_way_until(self, now: float, call: Call, wait: float, deadline: float) -> float | None:
        """Return until when a caller leaves the slots to postponed jobs; None if it does not."""
        if self.postponed is None or wait <= self.postponed.wait:
            return None
        slot = self.slot(now, call)
        end = self.postponed.turn_end(slot)
        return end if slot < end <= deadline - call.seconds else None


def portable_value(key: str, value: str | bytes, version: int) -> str | bytes:
    """Return the value that gives ``key`` the same meaning in another cluster."""
    state = State.decode(value) if key.startswith(PREFIX) else None
    if state is None or not state.interval:
        return value
    return state.at_version(version).for_any_version().encode()
