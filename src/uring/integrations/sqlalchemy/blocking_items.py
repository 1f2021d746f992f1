"""Assignment sets whose item changes commit with a blocking SQLAlchemy session."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, Unpack, overload

from sqlalchemy.orm import Session

from uring.client.assignments.assignments import AssignmentInfo
from uring.client.partitions.owner_lookup import Owner
from uring.client.values import Data
from uring.integrations.sql.item_service import ItemHandlerOptions
from uring.integrations.sql.owned_items import BaseOwnedItem
from uring.integrations.sqlalchemy.items import Items
from uring.integrations.sqlalchemy.jobs import STORED

if TYPE_CHECKING:
    from uring.client.sync import Assignments
    from uring.client.sync.facade import JobResult

    _Handler: TypeAlias = Callable[["OwnedItem[Data]"], JobResult]


class OwnedItem(BaseOwnedItem[Data]):
    """An item that this worker owns, passed to the handler of an :class:`AssignmentSet`."""

    def __init__(self, item: Any, items: Items) -> None:
        super().__init__(item)
        self._items = items

    def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait up to ``timeout`` seconds, and return True as soon as the item is lost."""
        return bool(self._item.wait_lost(timeout))

    def transaction(self) -> AbstractContextManager[Session]:
        """Open a session and a transaction, which commits at the end of the block.

        Raises LockLost, and commits nothing, if the item is lost or a later owner has committed.
        The next owner's transactions wait for this one, so keep it short.
        """
        return self._items.transaction(self._item)


class AssignmentSet(Generic[Data]):
    """A named set of items, returned by :meth:`Database.assignments`.

    Each change takes effect when the ``session`` that you pass commits.  If you pass None as the
    session, the change takes effect immediately.  ``get``, ``list`` and ``owner`` do not reflect
    changes that are uncommitted or still in the outbox.
    """

    def __init__(self, items: Items, make_assignments: Callable[[], Assignments[Data]]) -> None:
        self._items = items
        self._make_assignments = make_assignments
        self._assignments = make_assignments()
        self.name = self._assignments.name

    def add(self, session: Session | None, name: str, data: Data | None = None) -> None:
        """Add the item ``name``.  If it exists with other ``data``, its handler is restarted."""
        self._items.add(self._assignments, session, name, data)

    def remove(self, session: Session | None, name: str) -> None:
        """Remove the item ``name`` if it exists, which stops its handler."""
        self._items.remove(self._assignments, session, name)

    def get(self, name: str) -> AssignmentInfo[Data] | None:
        """Return the item ``name``, or None if it does not exist."""
        return self._assignments.get(name)

    def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo[Data]]:
        """Return the items whose names start with ``prefix``, or only the ``failing`` ones."""
        return self._assignments.list(prefix, failing=failing)

    def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``, or None if it is unowned or missing."""
        return self._assignments.owner(name)

    @overload
    def handler(self, function: _Handler[Data], /) -> _Handler[Data]: ...
    @overload
    def handler(
        self, /, **options: Unpack[ItemHandlerOptions]
    ) -> Callable[[_Handler[Data]], _Handler[Data]]: ...
    def handler(self, function: Any = None, /, **options: Unpack[ItemHandlerOptions]) -> Any:
        """Register the decorated ``function(item)``, which the worker calls for each of its items.

        The function must return once the item is lost; see :meth:`OwnedItem.wait_lost`.
        If it returns or raises earlier, it is restarted with backoff.  Takes the same options as
        :meth:`uring.client.sync.Assignments.run`.
        """
        return self._items.handler(self._make_assignments, function, options)

    def run_handler(self, name: str, data: Data = STORED) -> Any:
        """Call the handler for the item ``name``, and return its result.  Intended for tests.

        ``wait_lost`` returns True at its first call, so a polling loop runs once.  ``data``
        defaults to the item's stored data.
        """
        return self._items.run_locally(self._assignments, name, data)
