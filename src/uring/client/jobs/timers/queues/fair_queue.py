"""The order in which a worker starts due timers.

Timers without a concurrency key come from ``due_queue.py``, and the others from ``keyed_queue.py``.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence

from uring.client.context import Context
from uring.client.jobs.session import JobSession
from uring.client.jobs.timers.limits import Limits
from uring.client.jobs.timers.queues.due_queue import Due, DueQueue
from uring.client.jobs.timers.queues.keyed_queue import KeyedQueue, OnKeyChange
from uring.client.jobs.timers.queues.unusable_timers import UnusableTimers
from uring.client.results import Item
from uring.core.recipes.jobs.timers import TimerKeys


class FairQueue:
    """Alternates between timers with and without a key, so that neither starves the other.

    ``on_news`` is called when :meth:`take` may have another timer to return.
    """

    def __init__(
        self,
        context: Context,
        session: JobSession,
        keys: TimerKeys,
        limits: Limits,
        unusable: UnusableTimers,
        on_news: Callable[[], None],
    ) -> None:
        self.on_news = on_news
        self.next_turn: int | None = None
        """When to ask again after there was no timer to take or count, if that is known."""
        self._clock = session.clock
        self._plain = DueQueue(context, keys, unusable, on_news)
        self._keyed = KeyedQueue(context, session, keys.keyed, unusable, limits.per_key, on_news)
        self._keyed.backlogs.may_pack = limits.rate_limit is not None
        self._queues: list[DueQueue | KeyedQueue] = [self._keyed, self._plain]
        self._is_blocked: Callable[[str | None], bool] = lambda key: False

    def tasks(self) -> list[Awaitable[None]]:
        """Return the background coroutines that must run for the worker's whole lifetime."""
        return [self._plain.follow(), self._keyed.backlogs.follow()]

    def now(self) -> int:
        return self._clock.now_ms()

    def take(self, now: int) -> Due | None:
        """Return the next timer to claim, or None.

        Pass the timer to :meth:`forget`, :meth:`lose` or :meth:`put_back` later.
        """
        self.next_turn = None
        for queue in self._queues:
            if queue is self._plain and self._is_blocked(None):
                continue
            if (due := queue.take(now)) is not None:
                if queue is self._queues[0]:
                    self._queues.reverse()
                return due
            self._note_next_turn(queue.next_turn)
        return None

    def count(self, now: int, most: int) -> int:
        """Estimate how many timers :meth:`take` would return, up to ``most``."""
        self.next_turn = None
        count = 0
        for queue in self._queues:
            count += queue.count(now, most)
            self._note_next_turn(queue.next_turn)
        return min(count, most)

    def _note_next_turn(self, time: int | None) -> None:
        if time is not None:
            self.next_turn = min(time, self.next_turn or time)

    # -- keys that wait for their own rate limits ------------------------------------------------

    def set_aside(self, is_blocked: Callable[[str | None], bool], on_change: OnKeyChange) -> None:
        """Make :meth:`take` pass over blocked keys, and report their changes to ``on_change``."""
        self._is_blocked = is_blocked
        self._keyed.is_blocked = is_blocked
        self._keyed.on_blocked_change = on_change

    def take_from(self, key: str | None, now: int) -> Due | None:
        """Return the next timer of ``key``, even if it is not that key's turn."""
        return self._plain.take(now) if key is None else self._keyed.take_from(key, now)

    def count_of(self, key: str | None, now: int, most: int) -> int:
        """Estimate how many timers :meth:`take_from` would return, up to ``most``."""
        return self._plain.count(now, most) if key is None else self._keyed.count_of(key, now, most)

    def round_of(self, key: str) -> int:
        """Return the round of the key's next timer, even if the queue has moved past it."""
        backlog = self._keyed.backlogs.by_key.get(key)
        return 0 if backlog is None else backlog.turn or 0

    def first_uncontested(self, keys: Iterable[str], now: int) -> str:
        return self._keyed.first_uncontested(keys, now)

    def pop_newest_key(self) -> str | None:
        return self._keyed.pop_newest_key()

    def late_keys(self, most: int) -> list[str | None]:
        """Return keys near the front of the queue that have late timers, and are not blocked."""
        now = self.now()
        keys: list[str | None] = [*self._keyed.late_keys(now, most)]
        if not self._is_blocked(None) and self._plain.has_late_timers(now):
            keys.insert(0, None)
        return keys

    # -- timers that wait ------------------------------------------------------------------------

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
