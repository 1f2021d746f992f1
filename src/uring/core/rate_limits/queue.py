"""Queues the callers in one process that are waiting for a rate limit.

A caller's *time slot*, the time at which its call is allowed, is reserved in the cluster only
shortly before that time.  Until then, the caller waits in this local queue, which it can leave at
no cost.  An unused slot goes to the next caller, or is refunded.
"""

import math
from copy import copy
from typing import Any

from uring.core.rate_limits.errors import RETRY_SECONDS_MAX, RateLimited
from uring.core.rate_limits.planning import Plan, Round, TimeSlot, Waiter
from uring.core.rate_limits.storage import Storage
from uring.core.recipes.rate_limits import ROUNDING_SECONDS, LimitedCall, State
from uring.utils.runtime.base import Condition, Runtime

LATE_SECONDS = 0.25
"""A caller that misses its slot by this many seconds, as after a failover, must get a new slot."""
LATE_SHARE = 0.01
"""The allowed lateness as a fraction of the interval between calls, if that exceeds
LATE_SECONDS."""
JITTER_SECONDS = 0.02
"""How many seconds of delay later calls may make up for.  Without this allowance, every sleep that
ends late would lower the achieved rate."""
ROUND_SECONDS_MIN = 0.05
"""The minimum interval between reservation transactions, unless a caller arrives or leaves."""
ROUND_SECONDS_MAX = 30.0
"""The maximum interval between reads of the limit's state, since a refund can free a slot early."""
CLOSE_SECONDS = 2.0
"""How long a client that is closing waits for its refunds."""


class Queue:
    """The callers that are waiting for a rate limit.  Once empty, it leaves ``queues``."""

    def __init__(
        self, runtime: Runtime, storage: Storage[Any], name: str, queues: dict[Any, Queue]
    ) -> None:
        self._runtime = runtime
        self._queues = queues
        self._storage = storage
        self._name = name
        self._waiters: dict[Waiter, None] = {}
        self._unused: list[TimeSlot] = []
        self._returned = State()
        """A local limiter state on the monotonic clock, which spaces out returns from acquire()."""
        self._last_due = -math.inf
        self._needs_round = False
        self._is_in_round = False
        self._is_serving = False
        self._changed = Condition(self._runtime)

    # -- in the caller's task --------------------------------------------------------------------

    async def acquire(self, call: LimitedCall, wait: float) -> TimeSlot:
        """Wait until the limit allows ``call``, and return its slot.

        Raises RateLimited if that would take more than ``wait`` seconds.
        """
        waiter = Waiter(call, wait, self._runtime.seconds(), Condition(self._runtime))
        self._waiters[waiter] = None
        tolerance = max(LATE_SECONDS, LATE_SHARE * call.interval)
        try:
            while True:
                slot = await self._until_due(waiter)
                if not (slot.is_delayed and await self._storage.is_paused(self._name)):
                    if await self._pace(waiter, slot.due + tolerance):
                        break
                    tolerance *= 2  # otherwise, a process that is always slow never succeeds
                waiter.slot = None
                self._unused.append(slot)
        except GeneratorExit:  # the event loop has stopped, or this is a forked child
            raise
        except BaseException:
            self._leave(waiter)
            raise
        waiter.slot = None
        self._leave(waiter)
        return slot

    def refund(self, slot: TimeSlot) -> None:
        """Take back a slot that :meth:`acquire` has returned, but that was not used."""
        self._returned = self._returned.refund(self._runtime.seconds(), slot.call, slot.due)
        self._unused.append(slot)
        self._request_round()

    async def _until_due(self, waiter: Waiter) -> TimeSlot:
        self._request_round()
        while waiter.error is None:
            if waiter.slot is None:
                await waiter.changed.wait()
            elif (delay := waiter.slot.due - self._runtime.seconds()) > ROUNDING_SECONDS:
                await waiter.changed.wait(delay)  # woken early if it is given an earlier slot
            else:
                return waiter.slot
        raise waiter.error

    async def _pace(self, waiter: Waiter, latest: float) -> bool:
        """Wait until the call fits the rate locally, so that late callers do not return in a burst.

        Returns False if the call cannot be made by the time ``latest``.
        """
        call = waiter.call
        while waiter.error is None:
            now = self._runtime.seconds()
            before = self._returned.at_rate(now, call.interval)
            self._returned = before
            after, time = before.reserve(now - JITTER_SECONDS, call)
            if max(now, time) > latest:
                return False
            if time <= now + ROUNDING_SECONDS:
                self._returned = after
                return True
            await waiter.changed.wait(time - now)
        raise waiter.error

    def _leave(self, waiter: Waiter) -> None:
        waiter.has_left = True
        del self._waiters[waiter]
        if waiter.slot is not None:
            self._pass_on(waiter.slot)
        if not self._waiters:
            self._changed.notify()

    def _pass_on(self, slot: TimeSlot) -> None:
        """Give an unused ``slot`` to the next caller, and move each later caller up by one slot.

        The slot that is left over is refunded.  It should be the latest one, because only the
        latest reservation can be refunded in full.
        """
        now = self._runtime.seconds()
        spare: TimeSlot | None = slot._replace(is_delayed=True)
        moved = []
        for waiter in self._waiters if now < slot.due + JITTER_SECONDS else ():
            if spare is None:
                break
            held = waiter.slot
            if held is None:
                can_use = waiter.needs_slot and spare.due <= waiter.deadline
            else:
                can_use = held.due > max(spare.due, now + ROUNDING_SECONDS)
            if can_use and waiter.call == spare.call:
                waiter.slot = spare
                spare = held
                moved.append(waiter)
        if spare is not None:
            self._unused.append(spare)
            self._request_round()
        for waiter in moved:
            waiter.changed.notify()

    # -- in the background -----------------------------------------------------------------------

    def _request_round(self) -> None:
        self._needs_round = True
        if self._is_serving:
            self._changed.notify()
        else:
            self._is_serving = True
            self._runtime.spawn(self._serve())

    async def _serve(self) -> None:
        try:
            while self._waiters or self._unused:
                delay = await self._run_round() - self._runtime.seconds()
                await self._changed.until(
                    lambda: self._needs_round or not self._waiters,
                    min(max(delay, ROUND_SECONDS_MIN), ROUND_SECONDS_MAX),
                )
        finally:
            del self._queues[self._name]

    async def _run_round(self) -> float:
        """Reserve and refund slots in one transaction, and return the time of the next round."""
        waiters = [each for each in self._waiters if each.needs_slot]
        work = Round(waiters, self._unused, self._runtime.seconds(), self._last_due)
        # Never retry these refunds, because a request that fails may still have been applied.
        self._unused = []
        self._needs_round = False
        if not work.waiters and not work.unused:
            return math.inf
        self._is_in_round = True
        try:
            plan = await self._storage.update(self._name, work.plan)
        except Exception as error:
            return self._fail(error)
        else:
            self._deliver(work, plan)
            return plan.retry_at
        finally:
            self._is_in_round = False
            self._changed.notify()

    def _deliver(self, work: Round, plan: Plan) -> None:
        refused = work.forecast(plan)
        for waiter in refused:
            waiter.error = self._refusal(waiter, plan)
        spare = []
        for waiter, slot in plan.slots.items():
            self._last_due = slot.due
            if waiter.needs_slot:
                waiter.slot = slot
            else:
                spare.append(slot)
        for slot in spare:
            self._pass_on(slot)
        for waiter in (*plan.slots, *refused):
            waiter.changed.notify()

    def _refusal(self, waiter: Waiter, plan: Plan) -> RateLimited:
        retry_after = min(waiter.expected - plan.now.monotonic, RETRY_SECONDS_MAX)
        refusal = RateLimited(self._name, retry_after, waiter.call.seconds)
        refusal._wait = waiter.wait
        refusal._next_slot_in = plan.state.slot(plan.now.wall, waiter.call) - plan.now.wall
        return refusal

    def _fail(self, error: Exception) -> float:
        """Fail the callers whose expected slot time has passed, and return when to retry.

        The other callers keep waiting, because the outage may end before their slots are due.
        """
        now = self._runtime.seconds()
        retry_at = math.inf
        for waiter in [each for each in self._waiters if each.needs_slot]:
            if waiter.expected > now:
                retry_at = min(retry_at, waiter.expected)
            elif waiter.needs_slot:
                waiter.error = copy(error)
                waiter.changed.notify()
        return retry_at

    async def _dispose(self) -> None:
        """Cancel the waiting callers, as for a lock, and refund their slots."""
        # With Twisted, a notified caller leaves immediately, and must not pass its slot on.
        waiters = list(self._waiters)
        for waiter in waiters:
            waiter.error = self._runtime.Cancelled()
        for waiter in waiters:
            waiter.changed.notify()
        await self._changed.until(lambda: not self._waiters, CLOSE_SECONDS)
        await self._changed.until(lambda: not self._unused and not self._is_in_round, CLOSE_SECONDS)
