"""Chooses the timer that a worker claims next.

Timers without a concurrency key come from ``due_queue.py``, and the others from ``keyed_queue.py``.
If the worker has a rate limit, each timer first passes through ``grants.py``.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from uring.client.jobs.session import JobSession
from uring.client.jobs.timers.due_queue import Due, DueQueue
from uring.client.jobs.timers.grants import Grants
from uring.client.jobs.timers.keyed_queue import KeyedQueue
from uring.client.jobs.timers.limit_lookup import LimitLookup
from uring.client.jobs.timers.limits import Limits
from uring.client.jobs.timers.unusable_timers import UnusableTimers
from uring.client.results import Item
from uring.core.recipes.timers import Keys
from uring.utils.runtime.thread_pool import InThread

if TYPE_CHECKING:
    from uring.client.context import Context


class Selection:
    """Chooses a worker's next timer from its two queues, subject to its rate limit.

    ``on_news`` is called when :meth:`take` may have another timer to return.
    """

    def __init__(
        self,
        context: Context,
        session: JobSession,
        name: str,
        limits: Limits,
        unusable: UnusableTimers,
        in_thread: InThread,
        on_news: Callable[[], None],
    ) -> None:
        keys = Keys(name)
        self.on_news = on_news
        self.next_turn: int | None = None
        """After :meth:`take` has returned None, the time to call it again, if that is known."""
        self._clock = session.clock
        self._plain = DueQueue(context, keys, unusable, on_news)
        self._keyed = KeyedQueue(
            context, session, keys.keyed, unusable, limits.per_key, self._is_blocked, on_news
        )
        self._queues: list[DueQueue | KeyedQueue] = [self._keyed, self._plain]
        self._grants: Grants | None = None
        if limits.rate_limit is not None:
            title = f"the timers {name!r}"
            lookup = LimitLookup(context, title, limits.rate_limit, in_thread)
            self._grants = Grants(context, title, lookup, self)

    def tasks(self) -> list[Awaitable[None]]:
        """Return the background coroutines that must run for the worker's whole lifetime."""
        tasks: list[Awaitable[None]] = [self._plain.follow(), self._keyed.backlogs.follow()]
        return tasks if self._grants is None else [*tasks, self._grants.run()]

    def take(self, now: int, free: int) -> Due | None:
        """Return the next timer to claim, or None.  The worker can start ``free`` more jobs.

        Pass the timer to :meth:`forget`, :meth:`lose` or :meth:`put_back` later.
        """
        self.next_turn = None
        grants = self._grants
        if grants is None:
            return self._take_in_turn(now)
        if (due := grants.take(free)) is not None:
            return due
        while grants.places < free and (due := self._take_in_turn(now)) is not None:
            if not grants.is_needed(due.concurrency_key):
                return due
            grants.request(due)
        return None

    def _take_in_turn(self, now: int) -> Due | None:
        """Take a due timer.  The two queues alternate, so that neither starves the other."""
        for queue in self._queues:
            if queue is self._plain and self._is_blocked(None):
                continue
            if (due := queue.take(now)) is not None:
                if queue is self._queues[0]:
                    self._queues.reverse()
                return due
            if queue.next_turn is not None:
                self.next_turn = min(queue.next_turn, self.next_turn or queue.next_turn)
        return None

    def _is_blocked(self, key: str | None) -> bool:
        return self._grants is not None and self._grants.is_blocked(key)

    # -- timers that wait ------------------------------------------------------------------------

    @property
    def is_limit_refused(self) -> bool:
        return self._grants is not None and self._grants.is_refused

    def has_late_timers(self) -> bool:
        now = self._clock.now_ms()
        backlogs = self._keyed.backlogs.by_key.values()
        return self._plain.has_late_timers(now) or any(it.has_late_timers(now) for it in backlogs)

    def is_key_stalled(self, key: str, since: float) -> bool:
        return self._keyed.is_stalled(key, since)

    # -- timers that were taken ------------------------------------------------------------------

    def put_back(self, due: Due) -> None:
        (self._plain if due.concurrency_key is None else self._keyed).put_back(due)

    def forget(self, due: Due) -> None:
        """Remove a timer from its queue after this worker has won the claim.

        A timer with a concurrency key stays until the watch reports the claim, so that its slot
        remains reserved.
        """
        if due.concurrency_key is None:
            self._plain.forget(due)

    def lose(self, due: Due, slot: Item | None, asked: int) -> None:
        """Handle a claim that failed with a conflict.

        ``asked`` is the time at which the claim was sent.  ``slot`` is the stored item of the
        concurrency slot that the claim wanted, if that slot is occupied.
        """
        if due.concurrency_key is None:
            self._plain.lose(due, asked, self._clock.now_ms())
        else:
            self._keyed.lose(due, slot, asked, self._clock.now_ms())

    def restore(self, due: Due) -> None:
        """Undo :meth:`lose`, for an index entry that turned out to still exist.

        Timers with a concurrency key need no action, because :meth:`lose` has them read again.
        """
        if due.concurrency_key is None:
            self._plain.restore(due)

    def renew(self, due: Due) -> Due | None:
        """Return the timer that should use the rate limit grant obtained for ``due``, or None.

        The result can differ from ``due``, because the queue may have changed during the wait.
        """
        if due.concurrency_key is None:
            return due if self._plain.has(due) else self._plain.take(self._clock.now_ms())
        self._keyed.put_back(due)
        return self._keyed.take_from(due.concurrency_key, self._clock.now_ms())

    # -- changes around the queues ---------------------------------------------------------------

    def refresh(self, key: str | None) -> None:
        """Update the queue after the concurrency ``key`` starts or stops waiting for its limit."""
        if key is not None:
            self._keyed.refresh(key)

    def share(self, rank: int, are_full: Sequence[bool]) -> None:
        """Set this worker's ``rank`` among all workers, and which workers are at full capacity."""
        self._plain.share(rank, are_full)
        self._keyed.share(rank, are_full)

    def wake(self) -> None:
        """Check again which timers are due soon, because the clock may have jumped."""
        self._keyed.backlogs.wake()
