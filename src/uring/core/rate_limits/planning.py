"""Decides which of a client's waiting callers get a slot, and which cannot get one in time.

A *time slot* is the time at which the rate limit allows a call.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

from attrs import define

from uring.core.rate_limits.storage import Now
from uring.core.recipes.rate_limits import ROUNDING_SECONDS, LimitedCall, State
from uring.utils.runtime.base import Condition

BACKDATE_SECONDS_MAX = 0.1
"""The maximum number of seconds by which slots are backdated when a conflicting write is
retried."""


class TimeSlot(NamedTuple):
    """A reservation for one call, which has been counted against the rate limit."""

    call: LimitedCall
    wall: float
    due: float
    """The time at which the call is allowed, on the monotonic clock."""
    is_delayed: bool
    """Whether the slot was reserved in advance.  If so, the limit may have been paused since."""


@define(eq=False)
class Waiter:
    """A caller that is waiting in ``acquire``.  All its times are on the monotonic clock."""

    call: LimitedCall
    wait: float
    since: float
    changed: Condition
    expected: float = -math.inf
    """The estimated time at which the rate limit will allow this call."""
    slot: TimeSlot | None = None
    error: BaseException | None = None
    has_left: bool = False

    @property
    def deadline(self) -> float:
        return self.since + self.wait

    @property
    def needs_slot(self) -> bool:
        return self.slot is None and self.error is None and not self.has_left


class Plan(NamedTuple):
    """The slots that one transaction reserves, and the rate limit's resulting state."""

    slots: dict[Waiter, TimeSlot]
    state: State
    now: Now
    retry_at: float
    """The time on the monotonic clock from which another slot can be reserved."""


class Round(NamedTuple):
    """The input for one transaction: the callers that need a slot, and the slots to refund."""

    waiters: Sequence[Waiter]
    unused: Sequence[TimeSlot]
    began: float
    last_due: float
    """The time of the last slot that this client has reserved."""

    def plan(self, state: State, now: Now) -> tuple[State, Plan]:
        """Refund the unused slots, and reserve slots for the waiters in order of arrival.

        A slot can be reserved only shortly before its time, so later waiters may get none yet.
        """
        state = state.refund_all(now.wall, [(slot.wall, slot.call) for slot in self.unused])
        # A refund frees only the time from now on, so a backdated slot would gain nothing.
        backdate_max = 0 if self.unused else BACKDATE_SECONDS_MAX
        earliest = now.wall - min(now.monotonic - self.began, backdate_max)
        slots: dict[Waiter, TimeSlot] = {}
        retry_at = math.inf
        for waiter in (each for each in self.waiters if each.needs_slot):
            state = state.at_rate(now.wall, waiter.call.interval)
            if (turn_end := _gives_way_until(state, now, waiter)) is not None:
                retry_at = min(retry_at, turn_end)
                continue
            reserved, time = state.reserve(earliest, waiter.call)
            if _is_too_late(time, now, waiter):
                continue
            since = now.to_wall(max(waiter.since, self.last_due))
            reservable_from = state.reservable_from(now.wall, waiter.call, since)
            if reservable_from > now.wall + ROUNDING_SECONDS:
                retry_at = min(retry_at, reservable_from)
                break
            state = reserved
            is_delayed = time > now.wall + ROUNDING_SECONDS
            slots[waiter] = TimeSlot(waiter.call, time, now.to_monotonic(time), is_delayed)
        return state, Plan(slots, state, now, now.to_monotonic(retry_at))

    def forecast(self, plan: Plan) -> list[Waiter]:
        """Estimate when each waiter that got no slot in ``plan`` will get one.

        Sets each waiter's ``expected``, and returns the waiters that would miss their deadline.
        """
        now = plan.now
        state = plan.state
        waiters = [each for each in self.waiters if each.needs_slot and each not in plan.slots]
        waiters.sort(key=lambda each: _gives_way_until(plan.state, now, each) is not None)
        refused = []
        for waiter in waiters:
            reserved, time = state.reserve(now.wall, waiter.call)
            waiter.expected = now.to_monotonic(time)
            if _is_too_late(time, now, waiter):
                refused.append(waiter)
            else:
                state = reserved
        return refused


def _gives_way_until(state: State, now: Now, waiter: Waiter) -> float | None:
    return state.gives_way_until(now.wall, waiter.call, waiter.wait, now.to_wall(waiter.deadline))


def _is_too_late(time: float, now: Now, waiter: Waiter) -> bool:
    """Return whether a slot at ``time`` misses the waiter's deadline.

    A slot that is available now is never too late, because ``wait`` limits only the wait for the
    rate limit, not the time that requests take.
    """
    return time > max(now.wall, now.to_wall(waiter.deadline)) + ROUNDING_SECONDS
