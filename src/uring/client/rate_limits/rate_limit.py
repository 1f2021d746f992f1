"""A rate limit for outgoing calls."""

import math
from contextlib import suppress
from contextvars import ContextVar
from datetime import timedelta

from uring.client.context import Context
from uring.client.rate_limits.storage import ClientStorage
from uring.core.rate_limits.arguments import (
    call_interval,
    check_duration,
    check_limit_name,
    limited_call,
)
from uring.core.rate_limits.errors import RateLimited as RateLimited
from uring.core.rate_limits.planning import TimeSlot
from uring.core.rate_limits.queue import Queue
from uring.core.rate_limits.storage import Now
from uring.core.recipes.argument_checks import (
    check_timeout,
)
from uring.core.recipes.rate_limits import POSTPONE_SECONDS, LimitedCall, State
from uring.errors import UringError

granted_limits: ContextVar[set[str]] = ContextVar("uring_granted_limits")
"""In a job, the names of the limits that have granted a call to the current attempt."""


class RateLimit:
    """A rate limit shared by all processes, returned by :meth:`uring.client.Client.rate_limit`."""

    name: str
    """The name of the rate limit."""
    _can_fork = True

    def __init__(
        self, context: Context, name: str, rate: float, per: float | timedelta, burst: int
    ) -> None:
        self._context = context
        self.name = check_limit_name(name)
        self._interval = call_interval(rate, per, burst)
        self._burst = burst

    @property
    def _queue(self) -> Queue:
        context = self._context
        queues = context.state.shared(Queue)
        if self.name not in queues:
            queues[self.name] = Queue(context.runtime, ClientStorage.of(context), self.name, queues)
            context.state.resources[queues[self.name]] = None
        return queues[self.name]

    async def acquire(self, cost: int = 1, *, wait: float | timedelta | None = None) -> None:
        """Wait until the rate limit allows another call, and count that call against the limit.

        A caller that is cancelled is not counted.  Raises UringError if no node responds.

        This method returns within 0.25 s of the time at which the call is allowed, or within 1 % of
        ``per / rate`` if that is longer.  If your process is too busy for that, it waits for
        another turn.  Callers that share a client are served in order, and different clients take
        turns.  ``RateLimited`` can therefore be raised after the wait has begun, if other clients
        take the expected turns.  A call that raises ``OutcomeUnknown`` may count against the limit.

        :param cost: How many calls to count.  A cost above the limit's ``burst`` raises ValueError.
        :param wait: The longest acceptable wait, in seconds or as a timedelta.  If the wait would
            be longer, RateLimited is raised immediately and nothing is counted.  None waits for as
            long as necessary.
        """
        limited_call(cost, self._burst, self._interval)
        wait = check_timeout("wait", wait)
        # Read this before the first await, while a blocking call is still in the job's thread.
        granted = granted_limits.get(set())
        await self._acquire(cost, math.inf if wait is None else wait)
        granted.add(self.name)

    async def _acquire(self, cost: int, wait: float) -> TimeSlot:
        call = LimitedCall(cost, self._burst, self._interval)
        return await self._queue.acquire(call, wait)

    def _refund(self, slot: TimeSlot) -> None:
        """Return the capacity of a granted ``slot`` to the limit, because the call was not made."""
        self._queue.refund(slot)

    async def _exhausted_until(self) -> float:
        """Return the time on the monotonic clock from which the limit allows another call."""
        call = LimitedCall(1, self._burst, self._interval)

        def read(state: State, now: Now) -> tuple[State, float]:
            slot = state.at_rate(now.wall, call.interval).slot(now.wall, call)
            return state, now.to_monotonic(slot)

        return await ClientStorage.of(self._context).update(self.name, read)

    @property
    def _identity(self) -> tuple[str, float, int]:
        """A hashable value that is equal for limits with the same name, rate and burst."""
        return self.name, self._interval, self._burst

    async def pause(self, seconds: float | timedelta) -> None:
        """Make :meth:`acquire` wait in all processes for the next ``seconds``.

        This is useful when the service that you are calling responds with HTTP 429.

        The pause also delays callers that are already waiting.
        """
        duration = check_duration("the pause", seconds, 0)
        storage = ClientStorage.of(self._context)
        await storage.update(self.name, lambda state, now: (state.pause(now.wall + duration), None))


async def join_queue(context: Context, refusal: RateLimited) -> float:
    """Register a job that a rate limit has refused, and return the seconds until its retry."""

    def postpone(state: State, now: Now) -> tuple[State, float]:
        slot = now.wall + refusal._next_slot_in
        queued, time = state.postpone(now.wall, slot, refusal._interval, refusal._wait)
        return queued, time - now.wall

    if not refusal._interval:
        return refusal.retry_after
    with suppress(UringError):
        return await ClientStorage.of(context).update(refusal.name, postpone)
    return min(refusal.retry_after, POSTPONE_SECONDS)
