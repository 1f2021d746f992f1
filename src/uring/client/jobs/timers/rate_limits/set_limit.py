"""Applies one rate limit to all timers of a set.

The timers stay in the fair queue, which chooses one of them whenever a grant has arrived.
"""

import math
from contextlib import suppress

from uring.client.context import Context
from uring.client.jobs.timers.queues.fair_queue import FairQueue
from uring.client.jobs.timers.rate_limits.grants import Choice, Grants, Requests
from uring.client.problems import LINGER_SECONDS
from uring.client.rate_limits.rate_limit import RateLimit
from uring.core.recipes.jobs.timer_limits import Capacity
from uring.errors import UringError


class SetLimit(Grants):
    def __init__(self, context: Context, title: str, limit: RateLimit, queue: FairQueue) -> None:
        super().__init__(context, title, queue.on_news)
        self._queue = queue
        self._requests = Requests(limit)
        self._unusable_until = -math.inf
        self._is_full = False

    def take(self, now: int, free: int) -> Choice | None:
        while self._grants:
            grant = self._grants.popleft()
            self._unusable_until = -math.inf
            if not self._has_expired(grant) and (due := self._queue.take(now)) is not None:
                return Choice(due, grant)
            grant.refund()
        wanted = self._queue.count(now, min(free, self._requests.depth))
        self._request(self._requests, wanted)
        return None

    def capacity(self, is_full: bool) -> Capacity | None:
        self._is_full = is_full
        now = self._runtime.seconds()
        if now < self._unusable_until:
            return Capacity(is_full=True)
        return Capacity(is_limited=self._requests.is_exhausted(now)) if is_full else None

    def _on_unusable(self, requests: Requests) -> None:
        self._unusable_until = self._runtime.seconds() + LINGER_SECONDS

    async def _review(self) -> None:
        requests = self._requests
        if not self._queue.count(self._queue.now(), 1):
            requests.cancel_beyond(0)
        elif self._is_full and not requests.is_exhausted(self._runtime.seconds()):
            with suppress(UringError):  # the next request reports it
                requests.note_refusal(await requests.limit._exhausted_until())
