"""Obtains *grants*: permissions from a rate limit, each for one attempt.

A grant belongs to no timer until it has arrived, so a limit decides when the next timer starts, but
not which one.  A worker asks for no more grants than it could use immediately.  A grant for which
no job starts goes to another timer, or is refunded.

``set_limit.py`` applies one limit to a whole set, and ``key_limits.py`` a limit to each key.
"""

import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import NamedTuple

from attrs import define, field

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.timers.limits import CONCURRENCY_MAX
from uring.client.jobs.timers.queues.due_queue import Due
from uring.client.problems import LapsingProblem
from uring.client.rate_limits.rate_limit import RateLimit
from uring.core.rate_limits.planning import TimeSlot
from uring.core.rate_limits.queue import LATE_SECONDS
from uring.core.recipes.jobs.schedules.views import OVERDUE_SECONDS
from uring.core.recipes.jobs.timer_limits import Capacity
from uring.errors import DiskFull, UringError
from uring.utils.runtime.base import Task

REVIEW_SECONDS = 2.0
"""How often a worker checks whether its waiting timers and their limits have changed."""
AHEAD_SECONDS = 0.1
"""How many seconds' worth of grants a worker requests at a time, to hide the round-trip latency."""
OUTAGE_SECONDS = 5.0
"""How long a rate limit may be unreachable before that is reported as a problem."""
EXHAUSTED_SECONDS = 0.5
"""A request that has waited this long shows that its limit is exhausted."""


class Grant(NamedTuple):
    limit: RateLimit
    time_slot: TimeSlot
    expires: float

    def refund(self) -> None:
        self.limit._refund(self.time_slot)


class Choice(NamedTuple):
    """A timer to claim, and its grant if it has a rate limit."""

    due: Due
    grant: Grant | None = None


@define(eq=False)
class Requests:
    """A worker's open requests to one rate limit, and what they show about that limit."""

    limit: RateLimit
    asked_at: dict[Task[None], float] = field(factory=dict)
    _exhausted_until: float = -math.inf
    _granted_at: float = -math.inf

    @property
    def depth(self) -> int:
        """The largest useful number of open requests."""
        ahead = math.ceil(AHEAD_SECONDS / self.limit._interval)
        return min(max(ahead, self.limit._burst), CONCURRENCY_MAX)

    def is_exhausted(self, now: float) -> bool:
        oldest = next(iter(self.asked_at.values()), now)
        return now < self._exhausted_until or now - oldest > EXHAUSTED_SECONDS

    def note_refusal(self, until: float) -> None:
        self._exhausted_until = max(self._exhausted_until, until)

    def note_wait(self, asked_at: float, now: float) -> None:
        """Record that the limit has delayed a grant.

        Even a generous limit spaces out simultaneous requests, and even an exhausted one has room
        while the workers are full for a moment.  So a limit counts as exhausted if the worker has
        recently spent more than half of its time waiting for it.
        """
        waited = now - max(asked_at, self._granted_at)
        until = max(self._exhausted_until, now - waited) + 2 * waited
        self._exhausted_until = min(until, now + OVERDUE_SECONDS)
        self._granted_at = now

    def cancel_beyond(self, count: int) -> None:
        for task in list(self.asked_at)[count:]:
            task.cancel()


class Grants(ABC):
    def __init__(self, context: Context, title: str, on_news: Callable[[], None]) -> None:
        self._runtime = context.runtime
        self._on_news = on_news
        self._grants: deque[Grant] = deque()
        """The grants that have arrived, and have no timer yet."""
        self._tasks: dict[Task[None], None] = {}
        self._outage = LapsingProblem(
            context, f"the rate limit of {title}", OUTAGE_SECONDS, kind="cluster"
        )
        self._failing: str | None = None
        """The name of the rate limit that has failed last.  Only its success ends the outage."""
        self._is_closed = False

    @abstractmethod
    def take(self, now: int, free: int) -> Choice | None:
        """Return a timer that may start, or None.  The worker can start ``free`` more jobs."""

    @abstractmethod
    def capacity(self, is_full: bool) -> Capacity | None:
        """Return which timers wait for a limit, or None if that explains every delay."""

    @abstractmethod
    async def _review(self) -> None:
        """Check whether the waiting timers or their limits have changed."""

    @abstractmethod
    def _on_unusable(self, requests: Requests) -> None:
        """Called when a request has failed in a way that waiting will not fix."""

    def _on_request_end(self, requests: Requests, task: Task[None]) -> None:
        del requests.asked_at[task]

    def give_back(self, grant: Grant) -> None:
        """Take back a grant for which no job has started."""
        if self._is_closed:
            grant.refund()
        else:
            self._grants.appendleft(grant)
            self._on_news()

    async def run(self) -> None:
        """Review the waiting timers regularly, until cancelled."""
        try:
            while True:
                await self._runtime.sleep(REVIEW_SECONDS)
                self._refund_expired()
                await self._review()
                self._on_news()
        except self._runtime.Cancelled:
            self._close()
            raise

    def _close(self) -> None:
        self._is_closed = True
        for task in list(self._tasks):
            task.cancel()
        while self._grants:
            self._grants.pop().refund()
        self._outage.resolve()

    def _has_expired(self, grant: Grant) -> bool:
        return self._runtime.seconds() > grant.expires

    def _refund_expired(self) -> None:
        """Refund expired grants, so that other workers can use them while this worker is busy."""
        for grant in [each for each in self._grants if self._has_expired(each)]:
            self._grants.remove(grant)
            grant.refund()

    def _start(
        self, work: Awaitable[None], on_end: Callable[[Task[None]], object] = lambda task: None
    ) -> Task[None]:
        """Run ``work`` in a task that wakes the worker's loop when it ends.

        The task is cancelled when the worker stops.
        """

        def ended() -> None:
            del self._tasks[task]
            if task.error is not None and not task.is_cancelled:
                self._runtime.log_error("a client task failed", task.error)
            on_end(task)
            self._on_news()

        # Defer the callback, because with Twisted the work can finish before ``task`` is set.
        task = self._runtime.start(work, partial(self._runtime.call_soon, ended))
        self._tasks[task] = None
        return task

    def _request(self, requests: Requests, count: int) -> None:
        """Open requests until there are ``count``."""
        for _ in range(count - len(requests.asked_at)):
            task = self._start(self._wait(requests), partial(self._on_request_end, requests))
            requests.asked_at[task] = self._runtime.seconds()

    async def _wait(self, requests: Requests) -> None:
        asked_at = self._runtime.seconds()
        try:
            grant = await self._acquire(requests.limit, math.inf)
        except UringError as error:
            if is_unusable(error):
                self._on_unusable(requests)
            await self._runtime.sleep(RETRY_SECONDS)
            return
        if grant.time_slot.is_delayed:
            requests.note_wait(asked_at, self._runtime.seconds())
        self._grants.append(grant)

    async def _acquire(self, limit: RateLimit, wait: float) -> Grant:
        """Return a grant, or raise RateLimited.  A UringError is reported before it is raised."""
        try:
            time_slot = await limit._acquire(1, wait)
        except UringError as error:
            self._failing = limit.name
            self._outage.report(f"cannot be used: {error}", is_certain=is_unusable(error))
            raise
        if limit.name == self._failing:
            self._outage.resolve()
        return Grant(limit, time_slot, self._runtime.seconds() + LATE_SECONDS)


def is_unusable(error: UringError) -> bool:
    """Return whether a rate limit has failed for a lasting reason, such as a wrong token."""
    return isinstance(error, DiskFull) or not is_transient(error)
