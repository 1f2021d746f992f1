"""A set of named items that any process can edit, and that workers divide among themselves."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Hashable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic

from attrs import evolve, frozen

from uring.client.assignments.assignment import Assignment
from uring.client.assignments.follower import Follower
from uring.client.assignments.runner import TASKS_MAX, THREADS_MAX, Work
from uring.client.data_types import DataType
from uring.client.jobs.store import ClientStore
from uring.client.partitions.partitions import Partitions
from uring.client.partitions.worker_options import WorkerOptions
from uring.client.results import Item, Owner
from uring.client.workers.tracing import WorkScopes
from uring.core.recipes.argument_checks import (
    check_flag,
    check_number,
    check_text,
    check_timeout,
)
from uring.core.recipes.assignments import (
    AssignmentKeys,
    Failure,
    ItemRecord,
)
from uring.core.recipes.items import (
    add_item,
    check_item_name,
    check_set_name,
    item_token,
    partition_count,
    remove_item,
)
from uring.core.recipes.jobs.timer_store import Versioned, get_many
from uring.core.recipes.values import Data
from uring.errors import NotFound

if TYPE_CHECKING:
    from uring.client.context import Context
    from uring.client.jobs.background import BackgroundWorker


@frozen
class AssignmentInfo(Generic[Data]):
    """A stored item, returned by :meth:`Assignments.get` and :meth:`Assignments.list`.

    :ivar name: The name of the item.
    :ivar data: The data with which the item was added.  If it does not fit the set's
        ``data_type``, this is the stored JSON, and ``error`` is set.
    :ivar error: The last error from the item's work, or None.  The error is cleared once the work
        has run for 30 seconds without failing.
    """

    name: str
    data: Data
    error: str | None


class Assignments(Generic[Data]):
    """A set of items divided among workers, returned by :meth:`uring.client.Client.assignments`.

    Any process can add and remove items.  A process becomes a worker by calling :meth:`run`.

    A new worker takes its share of the items immediately.  After items are added or removed, others
    can move a few seconds later, if a worker then has 15 % more than its share.  Items in the same
    partition move together.
    """

    _can_fork = True
    _remedy: str | None = None
    name: str
    """The name of the set."""

    def __init__(
        self,
        context: Context,
        name: str,
        count: int,
        worker: WorkerOptions,
        grace: float | timedelta,
        data_type: Any = None,
    ) -> None:
        self.name = check_set_name(name)
        self._context = context
        self._keys = AssignmentKeys(name)
        self._count = partition_count(count)
        self._worker = evolve(worker, balance="load")
        self._grace = grace
        self._data_type = DataType(data_type)
        self._partitions = self._new_partitions()
        self._running_in: Hashable | None = None
        self._is_running = False
        self._background: BackgroundWorker | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Copy or pickle only the set's name and options, so that the copy is not running."""
        options = self._count, self._worker, self._grace, self._data_type.kind
        return Assignments, (self._context, self.name, *options)

    def _new_partitions(self) -> Partitions:
        name = self._keys.partitions
        return Partitions(self._context, name, self._count, self._worker, self._grace, False)

    @property
    def partitions(self) -> Partitions:
        """The underlying :class:`Partitions`, which you can use to drain this worker or resize.

        Resizing restarts each item's work once.  Resize only to a power of two; otherwise, workers
        receive needless updates about other workers' items.
        """
        # A forked child inherits the parent's running state, so reset it.
        if self._is_running and self._context.runtime.has_ended(self._running_in):
            self._partitions = self._new_partitions()
            self._is_running = False
        return self._partitions

    # -- from any process ------------------------------------------------------------------------

    async def add(self, name: str, data: Data | None = None) -> bool:
        """Add the item ``name``.  If it already exists, replace its ``data`` and restart its work.

        Returns True if anything changed.  If the item already has the same data, its work keeps
        running and the result is False.  ``data`` can be any JSON-serializable value of up to 64
        KiB, or a value of the set's ``data_type``.  Dictionaries are stored with their keys sorted.
        Raises ValueError or TypeError for an invalid argument.
        """
        txn = add_item(self._keys, name, self._data_type.to_json(data))
        return not (await self._context.calls.txn(*txn)).succeeded

    async def remove(self, name: str) -> bool:
        """Remove the item ``name``, and return whether it existed.

        This method does not wait for the item's work to stop.  However, any further ``put`` or
        ``txn`` on the worker's :class:`Assignment` raises LockLost.
        """
        return (await self._context.calls.txn(*remove_item(self._keys, name))).succeeded

    async def get(self, name: str) -> AssignmentInfo[Data] | None:
        """Return an :class:`AssignmentInfo` for the item ``name``, or None if it does not exist."""
        calls = self._context.calls
        item = await calls.get(self._keys.item(check_item_name(name)), detail=True)
        if item is None:
            return None
        return self._as_info(name, item, await calls.get(self._keys.error(name), detail=True))

    async def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo[Data]]:
        """Return an :class:`AssignmentInfo` for each item whose name starts with ``prefix``.

        The list is sorted by name.  With ``failing=True``, it includes only items that have an
        error.  This method downloads all items, unless it lists the failing items of a set without
        a ``data_type``.
        """
        check_text("prefix", prefix)
        check_flag("failing", failing)
        errors = await self._read(self._keys.errors)
        items: Mapping[str, Item | Versioned]
        if failing and self._data_type.kind is None:
            store = ClientStore(self._context.calls, self._context.runtime)
            keys = {name: self._keys.item(name) for name in errors}
            stored = await get_many(store, "", [*keys.values()])
            items = {name: stored[key] for name, key in keys.items() if key in stored}
        else:
            items = await self._read(self._keys.items)
        names = sorted(name for name in items if name.startswith(prefix))
        found = (self._as_info(name, items[name], errors.get(name)) for name in names)
        return [each for each in found if each.error or not failing]

    def _as_info(
        self, name: str, item: Item | Versioned, error: Item | None
    ) -> AssignmentInfo[Data]:
        record = ItemRecord.of(item)
        failure = Failure.of(error)
        plain = record.data if record else None
        data, text = self._data_type.for_listing(plain, failure.error if failure else None)
        return AssignmentInfo(name, data, text)

    async def _read(self, prefix: str) -> dict[str, Item]:
        stored = self._context.calls.keys(prefix)
        return {name: each async for each in stored if (name := self._keys.name_in(each.key))}

    async def owner(self, name: str) -> Owner | None:
        """Return the :class:`Owner` of the item ``name``, or None if it is unowned or missing."""
        item = await self._context.calls.get(self._keys.item(check_item_name(name)), detail=True)
        with suppress(NotFound):  # raised if no worker has ever started
            if item is not None and (owner := await self.partitions.owner(name)):
                return evolve(owner, token=item_token(owner.token, item.revision))
        return None

    # -- as a worker -----------------------------------------------------------------------------

    async def run(
        self,
        work: Callable[[Assignment[Data]], Awaitable[Any]],
        stop_within: float | timedelta | None = None,
        *,
        max_items: int | None = None,
    ) -> None:
        """Join as a worker, and call ``work(item)`` for each item that this worker is assigned.

        Runs until SIGTERM or :meth:`stop`.  If ``work`` returns or raises an exception, it is
        restarted with backoff.

        The ``work`` function must stop when its item is removed, changed or moved.  An async
        function is cancelled.  A blocking function must check ``item.is_held``, and return once it
        is False.

        An item is not restarted until its previous ``work`` call has returned, and an error is
        reported after three seconds.  If its partition is moving, the partition's other items stop
        and wait for it.

        :param stop_within: If given, kill this process when ``work`` takes longer than this many
            seconds to stop.
        :param max_items: The maximum number of items that this worker runs at a time.  Additional
            items are marked with an error, and wait until there is room.  Defaults to 2000 in the
            blocking client, and 50,000 in asyncio and Twisted.
        """
        with self._context.runtime.stopped_by_sigterm(self.stop):
            await self._serve(work, stop_within, max_items)

    def start(
        self,
        work: Callable[[Assignment[Data]], Awaitable[Any]],
        stop_within: float | timedelta | None = None,
        *,
        max_items: int | None = None,
    ) -> None:
        """Like :meth:`run`, but return immediately and work in the background.

        This continues until you call :meth:`stop` or close the client.  While no node is reachable,
        the client keeps trying.  An error that ends the worker is logged, and reported by
        ``client.health()``.
        """
        from uring.client.jobs.background import BackgroundWorker

        self._context.runtime.check_work(work)
        check_timeout("stop_within", stop_within)
        if max_items is not None:
            check_number("max_items", max_items, 1)
        if self._background is None or not self._background.is_active:
            self._check_idle()

        async def serve() -> None:
            if self.partitions._is_stopping:  # discard a stop() from before this start()
                self._partitions = self._new_partitions()
            await self._serve(work, stop_within, max_items)

        title = f"the items {self.name!r}"
        worker = BackgroundWorker(self._context, title, serve, lambda: self.partitions.stop())
        worker.begin(self._background)
        self._background = worker

    def _check_idle(self) -> None:
        if self._is_running and not self._context.runtime.has_ended(self._running_in):
            raise RuntimeError(f"{self.name!r} is already running; call stop() first")

    async def _serve(
        self,
        work: Callable[[Assignment[Data]], Awaitable[Any]],
        stop_within: float | timedelta | None = None,
        max_items: int | None = None,
    ) -> None:
        runtime = self._context.runtime
        runtime.check_work(work)
        if max_items is None:
            max_items = THREADS_MAX if runtime.has_blocking_work else TASKS_MAX
        check_number("max_items", max_items, 1)
        partitions = self.partitions
        self._check_idle()
        if partitions._joining is not None:  # a Partitions object that has run cannot be reused
            partitions = self._partitions = self._new_partitions()
        scopes = partial(WorkScopes, self._context.tracers, self.name)
        shared = Work(runtime, work, max_items, partitions._stop_and_exit, self._data_type, scopes)
        shared.remedy = self._remedy
        self._running_in = runtime.current_loop()
        self._is_running = True
        try:
            await partitions._run(
                lambda part, _: Follower(self._context, self._keys, shared, part).serve(),
                stop_within,
            )
        finally:
            self._is_running = False

    def stop(self) -> None:
        """Make :meth:`run` stop all work, hand the items over to other workers, and return."""
        if self._background is not None and self._background.is_active:
            self._background.stop()
        else:
            self.partitions.stop()
