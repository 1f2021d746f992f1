"""Assignment sets whose item changes commit with Django's transactions, and their handlers."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, Unpack, overload

from attrs import frozen
from django.db import DEFAULT_DB_ALIAS

from uring.client.values import Data
from uring.errors import NotFound
from uring.integrations.django.backend import (
    DjangoBackend,
    DjangoConnection,
    check_alias,
    check_database,
)
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.conversions import as_json, aware_times_in_queries
from uring.integrations.django.databases import item_sets
from uring.integrations.django.lazy_client import client, context
from uring.integrations.django.outbox import change_set
from uring.integrations.sql.item_backend import outbox_name
from uring.integrations.sql.item_changes import rows_to_add, rows_to_remove
from uring.integrations.sql.item_service import (
    AssignmentOptions,
    ItemHandlerOptions,
    ItemService,
    check_item_handler,
)
from uring.integrations.sql.owned_items import BaseOwnedItem, fenced_transaction, local_item

if TYPE_CHECKING:
    from uring.client.assignments.assignments import AssignmentInfo
    from uring.client.partitions.owner_lookup import Owner
    from uring.client.sync import Assignments
    from uring.client.sync.facade import JobResult

    _Handler: TypeAlias = Callable[["OwnedItem[Data]"], JobResult]

_STORED: Any = object()


class OwnedItem(BaseOwnedItem[Data]):
    """An item that this worker owns, passed to the handler of an :class:`AssignmentSet`."""

    def __init__(self, item: Any, using: str) -> None:
        super().__init__(item)
        self._using = using

    def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait up to ``timeout`` seconds, and return True as soon as the item is lost.

        Database connections that are not in a transaction are closed first.
        """
        return bool(self._item.wait_lost(timeout))

    def transaction(self, using: str | None = None) -> AbstractContextManager[None]:
        """Run the ``with`` block in a transaction, by default in the database of the set.

        Raises LockLost, and commits nothing, if the item is lost or a later owner has committed.
        The next owner's transactions wait for this one, so keep it short.
        """
        using = using or self._using
        check_database(using)
        return fenced_transaction(DjangoBackend(using), DjangoConnection(using), self._item)


class AssignmentSet(Generic[Data]):
    """A named set of items whose changes commit with the current Django transaction.

    Create one with :func:`assignments`.  ``get``, ``list`` and ``owner`` do not reflect changes
    that are uncommitted or still in the outbox.
    """

    def __init__(
        self, name: str, data_type: Any, using: str | None, options: AssignmentOptions
    ) -> None:
        self.name = name
        self.using = using
        self._data_type = data_type
        self._options = options

    def _assignments(self) -> Assignments[Data]:
        return client.assignments(prefixed(self.name), data_type=self._data_type, **self._options)

    def _for_client(self, data: Any) -> Any:
        return as_json(data) if self._data_type is None else data

    def add(self, name: str, data: Data | None = None) -> None:
        """Add the item ``name``.  If it exists with other ``data``, its handler is restarted.

        Inside a transaction, the change takes effect on commit, and otherwise immediately.
        """
        own = self._assignments()
        data = self._for_client(data)
        rows = rows_to_add(own, name, data)
        change_set(outbox_name(own.name), self.using, rows, partial(own.add, name, data))

    def remove(self, name: str) -> None:
        """Remove the item ``name`` if it exists, which stops its handler.

        Inside a transaction, the change takes effect on commit, and otherwise immediately.
        """
        own = self._assignments()
        rows = rows_to_remove(own, name)
        change_set(outbox_name(own.name), self.using, rows, partial(own.remove, name))

    def get(self, name: str) -> AssignmentInfo[Data] | None:
        """Return the item ``name``, or None if it does not exist."""
        return self._assignments().get(name)

    def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo[Data]]:
        """Return the items whose names start with ``prefix``, or only the ``failing`` ones."""
        return self._assignments().list(prefix, failing=failing)

    def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``, or None if it is unowned or missing."""
        return self._assignments().owner(name)

    @overload
    def handler(self, function: _Handler[Data], /) -> _Handler[Data]: ...
    @overload
    def handler(
        self, /, **options: Unpack[ItemHandlerOptions]
    ) -> Callable[[_Handler[Data]], _Handler[Data]]: ...
    def handler(self, function: Any = None, /, **options: Unpack[ItemHandlerOptions]) -> Any:
        """Register the decorated ``function(item)``, which the worker calls for each of its items.

        The function must return once the item is lost; see :meth:`OwnedItem.wait_lost`.  If it
        returns or raises earlier, it is restarted with backoff.  Takes the same options as
        :meth:`uring.client.sync.Assignments.run`.
        """
        if function is None:
            return partial(self.handler, **options)
        item_handlers.append(ItemHandler(self, function, options))
        return function

    def run_handler(self, name: str, data: Data = _STORED) -> Any:
        """Call the handler for the item ``name``, and return its result.  Intended for tests.

        ``wait_lost`` returns True at its first call, so a polling loop runs once.  ``data``
        defaults to the item's stored data.
        """
        handler = next((it for it in item_handlers if it.items.name == self.name), None)
        if handler is None:
            raise ValueError(f"the items {self.name!r} have no handler")
        if data is not _STORED:
            data = self._for_client(data)
        elif (found := self.get(name)) is not None:
            data = found.data
        else:
            raise NotFound(
                f"the item {name!r} does not exist, or still waits for a commit; call "
                "apply_timer_changes() first, or pass data="
            )
        return handler.call(local_item(self._assignments(), name, data))


def assignments(
    name: str,
    *,
    data_type: type[Data] | None = None,
    using: str | None = None,
    **options: Unpack[AssignmentOptions],
) -> AssignmentSet[Data]:
    """Return the :class:`AssignmentSet` called ``name``, whose items workers divide up.

    :param data_type: The type of the items' data, such as a dataclass.
    :param using: The alias of the database in which to record changes.  Defaults to whichever
        database has an open transaction.
    :param options: The options of :meth:`uring.client.sync.Client.assignments`, such as ``count``
        and ``ttl``, except ``value``.
    """
    if isinstance(name, str):  # the first use of the set reports any other name
        item_sets[using].add(name)
    return AssignmentSet(name, data_type, using, options)


@frozen
class ItemHandler:
    items: AssignmentSet[Any]
    function: Callable[[Any], object]
    options: ItemHandlerOptions

    @property
    def title(self) -> str:
        return f"the handler of the items {self.items.name!r}"

    @property
    def using(self) -> str:
        return self.items.using or DEFAULT_DB_ALIAS

    def check(self) -> None:
        context.runtime.check_blocking(self.function)
        check_item_handler(self.function, self.options)
        check_alias(self.using)
        self.items._assignments()

    def start(self) -> ItemService:
        backend = DjangoBackend(self.using)
        service = ItemService(backend, self.items._assignments)
        backend.wait(service.start(self.call, self.options))
        return service

    def call(self, item: Any) -> object:
        with aware_times_in_queries():
            return self.function(OwnedItem(item, self.using))


item_handlers: list[ItemHandler] = []
