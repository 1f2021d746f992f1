"""The rules of assignment sets, and the public methods that are the same in all frameworks."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Generic

from attrs import define, field, frozen

from uring.client.context import Context
from uring.client.internal import serve_items
from uring.client.jobs.background import BackgroundWorker
from uring.client.wrappers import core_of
from uring.core.recipes.values import Data
from uring.errors import NotFound
from uring.integrations.application.base import Application
from uring.integrations.application.jobs import STORED, Caller, Job
from uring.integrations.application.options import (
    AssignmentOptions,
    ItemHandlerOptions,
    check_item_options,
)
from uring.integrations.application.reconciliation.entries import ItemEntries
from uring.integrations.sql.item_backend import ItemBackend, outbox_name
from uring.integrations.sql.item_changes import rows_to_add, rows_to_remove
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.owned_items import local_item

if TYPE_CHECKING:
    from uring.client import AssignmentInfo, Owner
    from uring.client.sync import Assignments


@define(eq=False, slots=False)
class BaseAssignmentSet(Generic[Data]):
    """A framework's subclass adds the methods whose signature selects a transaction.

    It passes that selection on as ``target``; see :meth:`Application.change`.
    """

    _application: Application[Any] = field(repr=False)
    _declared_name: str
    _using: str | None
    _data_type: type[Data] | None
    _options: AssignmentOptions

    def _assignments(self) -> Assignments[Data]:
        application = self._application
        name = application.prefixed(self._declared_name)
        assignments: Assignments[Data] = application.client.assignments(
            name, data_type=self._data_type, **self._options
        )
        return assignments

    def _as_data(self, data: Any) -> Any:
        return self._application.as_data(data, self._data_type)

    def _present(self, item: Any) -> Any:
        """Wrap the client's ``item`` in the object that the handler receives."""
        raise NotImplementedError

    def _add(self, target: Any, name: str, data: Any) -> None:
        assignments = self._assignments()
        data = self._as_data(data)
        rows = rows_to_add(assignments, name, data)
        directly = partial(assignments.add, name, data)
        self._change(outbox_name(assignments.name), target, rows, directly)

    def _remove(self, target: Any, name: str) -> None:
        assignments = self._assignments()
        rows = rows_to_remove(assignments, name)
        directly = partial(assignments.remove, name)
        self._change(outbox_name(assignments.name), target, rows, directly)

    def _change(
        self, set_name: str, target: Any, rows: Sequence[Row], directly: Callable[[], Any]
    ) -> None:
        noting = partial(self._application.noting, set_name, self._using, directly)
        self._application.change(set_name, target, rows, noting)

    def _handler(self, function: Callable[..., Any] | None, options: ItemHandlerOptions) -> Any:
        """Register ``function``, or return a decorator if it is None."""
        if function is None:
            return partial(self._handler, options=options)
        handler = ItemHandler(
            application=self._application,
            name=self._declared_name,
            function=function,
            using=self._using,
            item_set=self,
            options=options,
        )
        handler.declare()
        return function

    def get(self, name: str) -> AssignmentInfo[Data] | None:
        """Return the item ``name``, or None if it does not exist."""
        return self._application.wait(self._assignments().get(name))

    def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``, or None if it is unowned or missing."""
        return self._application.wait(self._assignments().owner(name))

    def expected[Expected: Callable[..., Any]](self, function: Expected) -> Expected:
        """Register the decorated generator, which says what items this set should have.

        ``reconcile`` compares the set with it.  It yields each item's name and data.

        In SQLAlchemy, the function receives a session.  It must not change anything, and is called
        several times.

        It reads from the primary, even if your router prefers a replica, and is called again for
        every 50,000 differences.
        """
        application = self._application
        application.check_expected(function)

        def make_entries() -> ItemEntries:
            name = self._declared_name
            in_client = self._assignments()
            return ItemEntries(application, name, self._using, function, in_client, self._as_data)

        application.registry.add_expectation("items", self._declared_name, make_entries)
        return function

    def run_handler(self, name: str, data: Data = STORED) -> Any:
        """Call the handler for the item ``name``, and return its result.  Intended for tests.

        ``wait_lost`` returns True at its first call, so a polling loop runs once.  ``data``
        defaults to the item's stored data.
        """
        application = self._application
        assignments = self._assignments()
        handlers = (job for job in application.registry.jobs if isinstance(job, ItemHandler))
        handler = next((it for it in handlers if it.name == self._declared_name), None)
        if handler is None:
            raise ValueError(f"the items {self._declared_name!r} have no handler")
        if data is STORED:
            outbox = Outbox(ItemBackend(application.backend))
            application.flush_for_test(outbox, rows_to_remove(assignments, name))
            found = self.get(name)
            if found is None:
                advice = application.commit_advice
                raise NotFound(f"the item {name!r} does not exist{advice}, or pass data=")
            data = found.data
        data = self._as_data(data)
        return handler.call(local_item(assignments, name, data))

    def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo[Data]]:
        """Return the items whose names start with ``prefix``, or only the ``failing`` ones."""
        return self._application.wait(self._assignments().list(prefix, failing=failing))


@frozen(kw_only=True, eq=False)
class ItemHandler(Job):
    item_set: BaseAssignmentSet[Any]
    options: ItemHandlerOptions

    @property
    def title(self) -> str:
        return f"the handler of the items {self.name!r}"

    def check(self) -> None:
        super().check()
        self.application.check_database(self.using, atomic=False)
        self.item_set._assignments()  # validates the set's arguments
        check_item_options(self.options)

    def _arguments(self) -> tuple[list[str], str]:
        return ["item"], "one argument, the item"

    def start(self, caller: Caller | None = None) -> ItemService:
        service = ItemService(self.application.context, self.item_set._assignments())
        self.application.backend.wait(service.start(self._for_client(caller), self.options))
        return service

    def call(self, run: Any, is_local: bool = False) -> Any:
        return super().call(self.item_set._present(run))


class ItemService(BackgroundWorker):
    """Runs an item handler like ``Assignments.start``, but leaves signals to the worker."""

    def __init__(self, context: Context, assignments: Any) -> None:
        self._assignments = core_of(assignments)
        self.name = self._assignments.name
        title = f"the items {self.name!r}"
        super().__init__(context, title, self._serve_items, self._assignments.stop)

    async def start(self, work: Callable[[Any], Any], options: ItemHandlerOptions) -> None:
        self._work = work
        self._options = options
        self.begin()

    async def _serve_items(self) -> None:
        await serve_items(self._assignments, self._work, **self._options)
