"""A partition that this worker owns."""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from attrs import define, field

from uring.client.calls.keys import KeyCalls
from uring.client.errors import InvalidType, InvalidValue
from uring.client.leases.fencing import FencedKey
from uring.client.leases.renewal import HeldLease
from uring.client.partitions.load_meter import LoadMeter
from uring.client.partitions.worker_problems import WorkerProblems
from uring.core.recipes.partition_workers import release_op
from uring.utils.runtime.base import Condition, Runtime

LOAD_MAX = 1e100
STUCK_SECONDS = 10.0
"""How long work may keep running after losing its partition before it is reported as stuck."""


@define(eq=False)
class Partition(FencedKey):
    """A partition that this worker owns, passed to the ``work`` function of :meth:`Partitions.run`.

    Use :attr:`is_held` or :meth:`wait_lost` to find out when to stop working on the partition.  The
    partition moves to another worker only after ``work`` has returned or this worker's lease has
    expired.
    """

    _calls: KeyCalls
    _runtime: Runtime
    key: str
    """The key that records this worker's ownership of the partition."""
    number: int
    """The number of this partition, from 0 to ``count - 1``."""
    count: int
    """The total number of partitions in the set."""
    token: int
    """The fencing token, which increases each time the partition gets a new owner."""
    _is_valid: Callable[[], bool]
    """Returns whether the worker's lease still allows work to continue."""
    _lease: HeldLease
    _on_end: Callable[[Partition], None]
    """Called once the partition is lost and its work has finished.  May be called more
    than once."""
    _problems: WorkerProblems
    was_offered: bool = False
    """Whether the previous owner gave up the partition because ``work`` kept failing.

    :meta private:
    """
    _on_failing: Callable[[int, str | None], None] = lambda number, error: None
    """Called with the partition's number, and the error with which it keeps failing, or None."""
    _on_item_count: Callable[[int, int], None] = lambda number, items: None
    """Called with the partition's number, and how many items it has."""
    _meter: LoadMeter | None = None
    """Measures this partition's load, or None unless the worker uses ``balance="load"``."""
    stop_within: float | None = field(default=None, init=False)
    """How many seconds ``work`` may take to stop before this process is killed.

    If None, the process is never killed.
    """
    next: str | None = field(default=None, init=False)
    """The name of the partition's next owner, if known.

    :meta private:
    """
    _has_failed: bool = field(default=False, init=False)
    _runs: int = field(default=0, init=False)
    _limit: ExitStack = field(factory=ExitStack, init=False)
    """Holds the timers that report cancelled work as stuck, or kill the process, if the work does
    not stop in time."""

    def __attrs_post_init__(self) -> None:
        self._changed = Condition(self._runtime)

    @property
    def title(self) -> str:
        """A description of the partition, for use in log and error messages."""
        return f"partition {self.number} of {self.key.split('/')[1]!r}"

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the partition.

        The value becomes False before any other worker can own the partition.
        """
        return self._loss is None and self._is_valid()

    @property
    def _exclusive_until(self) -> float:
        return min(self._lease.valid_until, self._removed_at)

    @property
    def _is_outdated(self) -> bool:
        return self._lease.is_outdated

    async def run[T](self, work: Awaitable[T]) -> T:
        """Await the coroutine ``work``, and return its result.

        If the partition is lost in the meantime, this method cancels ``work`` and raises LockLost.
        No other worker gets the partition until ``work`` has finished or this worker's lease has
        expired.
        """
        if self._loss is not None:
            getattr(work, "close", lambda: None)()
            raise self._loss
        self._runs += 1
        try:
            return await super().run(work)
        finally:
            self._runs -= 1
            self._check_end()

    def add_load(self, amount: float = 1) -> None:
        """Report an ``amount`` of completed work, such as a number of jobs, bytes or seconds.

        With ``balance="load"``, partitions are distributed according to their load per second, so
        all workers must use the same unit.  Without that option, the reported load is ignored.

        This method sends no request and is thread-safe.  Raises ValueError or TypeError unless
        ``amount`` is a finite, non-negative number.

        Load balancing starts as soon as one worker passes ``balance="load"``.  Workers that report
        no load still get partitions, which are assumed to have the average load.  Heavily loaded
        partitions are moved only to workers that report their load.
        """
        if not hasattr(amount, "__float__"):
            raise InvalidType(f"a load must be a number, not {amount!r}")
        # Check for NaN first, because comparing a Decimal NaN with ``<=`` raises an exception.
        if not (amount == amount and 0 <= amount <= LOAD_MAX):
            raise InvalidValue(f"a load must be from 0 to {LOAD_MAX:g}, not {amount!r}")
        if self._meter is not None:
            self._meter.add(float(amount))

    def stop(self, next_: str | None, reason: str = "it is moving to another worker") -> None:
        """Cancel the partition's work, so that it can move to the worker ``next_``.

        :meta private:
        """
        self.next = next_
        self._lose(reason)

    def give_up(self) -> None:
        """Stop working on the partition, and offer it to another worker.

        :meth:`Partitions.run` calls this automatically when the work fails five times in a row.

        :meta private:
        """
        self._has_failed = True
        self._lose("its work failed")

    def _set_failing(self, error: str | None) -> None:
        """Report that the work keeps failing with ``error``, or pass None once it has recovered."""
        if self._loss is not None:
            return
        self._on_failing(self.number, error)
        if error is None:
            self._problems.partitions.resolve(self)
        else:
            self._problems.partitions.report(self, f"{self.title}: {error}")

    def release_op(self) -> dict[str, Any]:
        """Return the transaction operation that marks this partition as released.

        :meta private:
        """
        return release_op(self.key, self.count, self.next, self._has_failed)

    def _check(self) -> None:
        self._lease.check()

    def _lose(self, reason: str) -> None:
        self._problems.partitions.resolve(self)
        if self._loss is None and self._runs:
            self._limit_stop()
        super()._lose(reason)
        self._check_end()

    def _limit_stop(self) -> None:
        if self.stop_within is not None:
            self._limit.enter_context(self._lease.killed_after(self.stop_within))
        report = partial(self._problems.stuck.report, self, self.title)
        self._limit.callback(self._problems.stuck.resolve, self)
        self._limit.callback(self._runtime.call_later(STUCK_SECONDS, report).cancel)

    def _check_end(self) -> None:
        if self._loss is not None and not self._runs:
            self._limit.close()
            self._on_end(self)
