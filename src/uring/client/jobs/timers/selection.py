"""Chooses the timer that a worker claims next.

``fair_queue.py`` decides which timer is next.  With a rate limit, ``grants.py`` decides when.
"""

from collections.abc import Awaitable

from uring.client.context import Context
from uring.client.jobs.timers.limits import Limits
from uring.client.jobs.timers.queues.fair_queue import FairQueue
from uring.client.jobs.timers.rate_limits.grants import Choice, Grant, Grants
from uring.client.jobs.timers.rate_limits.key_limits import KeyLimits
from uring.client.jobs.timers.rate_limits.limit_lookup import LimitLookup
from uring.client.jobs.timers.rate_limits.set_limit import SetLimit
from uring.client.rate_limits.rate_limit import RateLimit
from uring.core.recipes.jobs.timer_limits import FULL, Capacity
from uring.utils.runtime.thread_pool import InThread


class Selection:
    """Chooses a worker's next timer from ``queue``, subject to its rate limit."""

    def __init__(
        self, context: Context, name: str, limits: Limits, queue: FairQueue, in_thread: InThread
    ) -> None:
        self.queue = queue
        self._grants: Grants | None = None
        title = f"the timers {name!r}"
        if isinstance(limits.rate_limit, RateLimit):
            self._grants = SetLimit(context, title, limits.rate_limit, queue)
        elif limits.rate_limit is not None:
            lookup = LimitLookup(context, title, limits.rate_limit, in_thread)
            self._grants = KeyLimits(context, title, lookup, queue)

    def tasks(self) -> list[Awaitable[None]]:
        """Return the background coroutines that must run for the worker's whole lifetime."""
        tasks = self.queue.tasks()
        return tasks if self._grants is None else [*tasks, self._grants.run()]

    def take(self, now: int, free: int) -> Choice | None:
        """Return the next timer to claim, or None.  The worker can start ``free`` more jobs.

        If no job starts, pass the timer's grant to :meth:`give_back`.
        """
        if self._grants is not None:
            self.queue.next_turn = None
            return self._grants.take(now, free)
        due = self.queue.take(now)
        return None if due is None else Choice(due)

    def give_back(self, grant: Grant | None) -> None:
        if self._grants is not None and grant is not None:
            self._grants.give_back(grant)

    def capacity(self, is_full: bool) -> Capacity | None:
        """Return what the worker should publish about the timers that it does not start."""
        if self._grants is not None:
            return self._grants.capacity(is_full)
        return FULL if is_full else None
