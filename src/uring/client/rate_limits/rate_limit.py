"""A rate limit for outgoing calls."""

from __future__ import annotations

import math
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING

from uring.client.argument_checks import (
    check_length,
    check_number,
    check_seconds,
    check_text,
    check_timeout,
)
from uring.client.errors import InvalidType, InvalidValue
from uring.client.rate_limits.storage import Now, Storage
from uring.errors import UringError
from uring.recipes.rate_limits import PREFIX, State

if TYPE_CHECKING:
    from uring.client.context import Context

LATE_SECONDS = 0.5
"""A caller that is this late for its reserved slot, as after a failover, reserves a new slot."""
BACKDATE_SECONDS_MAX = 0.1
"""When a caller retries after a conflict, its slot may be backdated by up to this many seconds."""
REFILL_SECONDS_MAX = 100 * 366 * 24 * 3600


class RateLimited(Exception):
    """The rate limit has no room for the call within the ``wait`` time.

    If a job lets this exception propagate, the job is rescheduled for when the limit has room.
    That does not count as a failure.

    :ivar name: The name of the rate limit.
    :ivar retry_after: How many seconds until the call would be allowed, unless another caller takes
        the slot first.
    """

    def __init__(self, name: str, retry_after: float, interval: float = 0.0) -> None:
        super().__init__(name, retry_after, interval)
        self.name = check_text("the name of a rate limit", name)
        self.retry_after = check_seconds("retry_after", retry_after, 0, 2 * REFILL_SECONDS_MAX)
        self._interval = interval

    def __str__(self) -> str:
        return f"the rate limit {self.name!r} is exhausted; retry in {self.retry_after:.3f} s"


class RateLimit:
    """A rate limit shared by all processes, returned by :meth:`uring.client.Client.rate_limit`."""

    name: str
    """The name of the rate limit."""
    _can_fork = True

    def __init__(
        self, context: Context, name: str, rate: float, per: float | timedelta, burst: int
    ) -> None:
        what = "the name of a rate limit"
        if not check_length(what, check_text(what, name), len(PREFIX)):
            raise InvalidValue(f"{what} must not be empty")
        if isinstance(rate, bool) or not isinstance(rate, int | float):
            raise InvalidType(f"rate must be a number of calls, not {rate!r}")
        if not 0 < rate < math.inf:
            raise InvalidValue(f"rate must be a positive number of calls, not {rate!r}")
        self._context, self._runtime, self.name = context, context.runtime, name
        self._interval = _check_duration("per", per, 0.001) / rate
        self._burst = check_number("burst", burst, 1)
        if self._burst * self._interval > REFILL_SECONDS_MAX:
            raise InvalidValue(f"rate={rate!r} is too low: a burst would take more than 100 years")

    async def acquire(self, cost: int = 1, *, wait: float | timedelta | None = None) -> None:
        """Wait until the rate limit allows another call, and count that call against the limit.

        Raises UringError if no node responds.

        :param cost: How many calls to count.  A cost above the limit's ``burst`` raises ValueError.
        :param wait: The longest acceptable wait, in seconds or as a timedelta.  If the wait would
            be longer, RateLimited is raised immediately and nothing is counted.  None waits for as
            long as necessary.
        """
        if check_number("cost", cost, 1) > self._burst:
            raise InvalidValue(f"cost={cost} can never be granted with burst={self._burst}")
        wait = check_timeout("wait", wait.total_seconds() if isinstance(wait, timedelta) else wait)
        runtime, storage = self._runtime, Storage.of(self._context)
        deadline, was_late = math.inf if wait is None else runtime.seconds() + wait, False
        while True:
            time, is_delayed = await self._reserve(storage, cost, deadline)
            if is_delayed:
                await runtime.sleep(time - runtime.seconds())
                if await storage.is_paused(self.name):
                    continue
            if was_late or runtime.seconds() < time + LATE_SECONDS:
                return
            was_late = True  # only once, or a slow network would grant nothing

    async def _reserve(self, storage: Storage, cost: int, deadline: float) -> tuple[float, bool]:
        """Return the reserved time on the monotonic clock, and whether it was in the future."""
        asked = self._runtime.seconds()

        def reserve(state: State, now: Now) -> tuple[State, tuple[float, float, bool]]:
            earliest = now.wall - min(now.monotonic - asked, BACKDATE_SECONDS_MAX)
            reserved, time = state.reserve(earliest, cost, self._burst, self._interval)
            delay = time - now.wall
            is_granted = delay <= 0 or now.monotonic + delay <= deadline
            return reserved if is_granted else state, (now.monotonic + delay, delay, is_granted)

        time, delay, is_granted = await storage.update(self.name, reserve)
        if not is_granted:
            raise RateLimited(self.name, delay, cost * self._interval)
        return time, delay > 0

    async def pause(self, seconds: float | timedelta) -> None:
        """Make :meth:`acquire` wait in all processes for the next ``seconds``.

        This is useful when the service that you are calling responds with HTTP 429.
        """
        duration = _check_duration("the pause", seconds, 0)
        storage = Storage.of(self._context)
        await storage.update(self.name, lambda state, now: (state.pause(now.wall + duration), None))


async def join_queue(context: Context, refusal: RateLimited) -> float:
    """Reserve a turn for a job that hit a rate limit, and return the seconds until that turn."""

    def enqueue(state: State, now: Now) -> tuple[State, float]:
        queued, time = state.enqueue(now.wall + refusal.retry_after, refusal._interval)
        return queued, time - now.wall

    with suppress(UringError):
        return await Storage.of(context).update(refusal.name, enqueue)
    return refusal.retry_after


def _check_duration(name: str, duration: float | timedelta, least: float) -> float:
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    return check_seconds(name, seconds, least, 366 * 24 * 3600)
