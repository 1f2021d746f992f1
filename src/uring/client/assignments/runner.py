"""Runs the user's work function for one item, and restarts it for as long as the item is owned."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any

from attrs import define, field

from uring.client.assignments.assignment import Assignment
from uring.client.data_types import DataType
from uring.client.errors import InvalidValue
from uring.client.partitions.partition import Partition
from uring.client.problems import ProblemGroup
from uring.client.results import Item
from uring.client.workers.error_text import describe_error
from uring.client.workers.restarts import FAILURES_REPORTED, RestartLoop
from uring.client.workers.tracing import Attributes, WorkScopes
from uring.core.recipes.assignments import ItemRecord
from uring.utils.runtime.base import Runtime

THREADS_MAX = 2000
"""The default ``max_items`` for blocking work."""
TASKS_MAX = 50_000
"""The default ``max_items`` for coroutines."""
STUCK_SECONDS = 3.0
"""A work function that is still running this long after losing its item is reported as stuck."""
RETURNED = "the function returned while it still held the item"
STUCK = "the function is still running after losing the item"


class _NoRoom(Exception):
    """Raised when an item cannot start because the worker already runs ``max_items`` items."""


class _Returned(Exception):
    """Raised when the work returns, although it should run for as long as it has the item."""


@define(eq=False)
class Work:
    """The user's work function and its concurrency limit, shared by all of a worker's items."""

    runtime: Runtime
    function: Callable[[Assignment], Any]
    max_items: int
    on_exit: Callable[[SystemExit], None]
    data_type: DataType
    open_scopes: Callable[[Attributes], WorkScopes]
    remedy: str | None = None
    """The advice in the error about too many items, if the user does not call ``run`` directly."""
    _running: int = field(default=0, init=False)
    _has_warned: bool = field(default=False, init=False)

    async def call(self, item: Assignment, scopes: WorkScopes) -> None:
        if self._running >= self.max_items:
            raise self._refusal()
        self._running += 1
        try:
            await scopes.call(self.runtime, self.function, item)
        finally:
            self._running -= 1

    def _refusal(self) -> _NoRoom:
        """Return the error for an item beyond ``max_items``.  Log only the first such error."""
        remedy = "start more workers, or raise max_items"
        if self.runtime.has_blocking_work:
            remedy = f"each needs a thread, so use the asyncio client, {remedy}"
        text = f"this worker already serves {self.max_items} items; {self.remedy or remedy}"
        if not self._has_warned:
            self._has_warned = True
            self.runtime.log.error("some items are not served: {error}", error=text)
        return _NoRoom(text)


class Runner(RestartLoop):
    """Runs the work for one revision of an item.

    ``report`` is called with each new error, and with None once the work has recovered.
    """

    def __init__(
        self,
        work: Work,
        part: Partition,
        name: str,
        stored: Item,
        report: Callable[[str | None], None],
    ) -> None:
        self.item = Assignment(part, name, stored, self._limit_stop)
        open_scopes = partial(work.open_scopes, {"uring.item": name})
        super().__init__(self.item, open_scopes, work.on_exit, quick_restarts=1)
        self.stored = stored
        self._work = work
        self._part = part
        self._report = report
        self._is_confirmed = False
        self._error: str | None = None
        self._problems = part._problems
        self._stop_limits = ExitStack()

    def close(self) -> None:
        """Clean up after :meth:`serve`, even if it was cancelled before it started."""
        self.item._lose("the worker is stopping")
        self._stop_limits.close()
        self._problems.failing.resolve(self)
        self._problems.full.resolve(self)
        self._problems.stuck.resolve(self)

    async def _call(self, scopes: WorkScopes) -> None:
        await self.item.run(self._attempt(scopes))
        raise _Returned

    async def _attempt(self, scopes: WorkScopes) -> None:
        if not self._is_confirmed:
            await self.item._confirm()
            self._is_confirmed = True
        record = ItemRecord.decode(self.stored.value)
        if record is None:
            raise InvalidValue(f"{self.stored.key} has an invalid value; add the item again")
        self.item.data = self._work.data_type.from_json(record.data)
        await self._work.call(self.item, scopes)

    def _on_failure(self, error: BaseException, scopes: WorkScopes) -> None:
        """Log and store an error from the item's work.

        A repeat of the previous error is logged only at info level, because thousands of items may
        keep failing.
        """
        if isinstance(error, _NoRoom):
            self._store(str(error), self._problems.full)
            return
        text = RETURNED if isinstance(error, _Returned) else describe_error(error)
        log = self._runtime.log
        title = self.item.title
        if text == self._error:
            log.info("the work on {item} has failed again: {error}", item=title, error=text)
        elif isinstance(error, _Returned):
            log.warn("{item} is restarted: {error}", item=title, error=text)
        else:
            with scopes.reporting(error):
                self._runtime.log_error("the work on {item} has failed", error, item=title)
        self._store(text, self._problems.failing)

    def _store(self, error: str | None, group: ProblemGroup) -> None:
        if self.item._loss is not None:
            return
        if group is not self._problems.full:
            self._problems.full.resolve(self)
        if self._failures >= FAILURES_REPORTED:
            group.report(self, f"{self.item.title}: {error}")
        if error != self._error:
            self._error = error
            self._report(error)

    def _recover(self) -> None:
        if self.item._loss is None:
            super()._recover()
            self._error = None
            self._problems.failing.resolve(self)
            self._problems.full.resolve(self)
            self._report(None)

    def _limit_stop(self) -> None:
        """Start the timeouts for the work to stop, after its item was lost.

        Work that keeps running is first reported as stuck, so that the log names the item before
        ``stop_within`` kills the process.
        """
        part = self._part
        seconds = STUCK_SECONDS
        if part.stop_within is not None:
            seconds = min(seconds, part.stop_within / 2)
            if part._loss is None:  # a lost partition has already started its own kill timeout
                self._stop_limits.enter_context(part._lease.killed_after(part.stop_within))
        self._stop_limits.callback(self._runtime.call_later(seconds, self._report_stuck).cancel)

    def _report_stuck(self) -> None:
        self._runtime.log.warn(
            "{item}: {error}; {part} cannot move until it does",
            item=self.item.title,
            error=STUCK,
            part=self._part.title,
        )
        self._problems.stuck.report(self, self.item.title)
        self._report(STUCK)
