"""Assignment sets whose item changes commit with a SQLAlchemy session."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import timedelta
from typing import Any, Unpack, overload

from sqlalchemy.orm import Session

from uring.client.sync.facade import JobResult
from uring.core.recipes.values import Data
from uring.integrations.application.item_sets import BaseAssignmentSet
from uring.integrations.application.options import ItemHandlerOptions
from uring.integrations.sql.owned_items import BaseOwnedItem
from uring.integrations.sqlalchemy.backend import SessionBackend
from uring.integrations.sqlalchemy.transactions import item_transaction

_Handler = Callable[["OwnedItem[Data]"], JobResult]


class OwnedItem(BaseOwnedItem[Data]):
    """An item that this worker owns, passed to the handler of an :class:`AssignmentSet`."""

    def __init__(self, item: Any, backend: SessionBackend) -> None:
        super().__init__(item)
        self._backend = backend

    def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait up to ``timeout`` seconds, and return True as soon as the item is lost."""
        return bool(self._backend.wait(self._item.wait_lost(timeout)))

    def transaction(self) -> AbstractContextManager[Session]:
        """Open a session and a transaction, which commits at the end of the block.

        Raises LockLost, and commits nothing, if the item is lost or a later owner has committed.
        The next owner's transactions wait for this one, so keep it short.

        It locks the item's row in ``uring_fence``.  A process can have at most 8 such transactions
        open in each database, so do not nest them.  To catch a database error inside one, wrap the
        failing statement in a savepoint.
        """
        return item_transaction(self._backend, self._item)


class AssignmentSet(BaseAssignmentSet[Data]):
    """A named set of items, returned by :meth:`Database.assignments`.

    Each change takes effect when the ``session`` that you pass commits.  If you pass None as the
    session, the change takes effect immediately.  ``get``, ``list`` and ``owner`` do not reflect
    changes that are uncommitted or still in the outbox.
    """

    _wrap_item: Callable[[Any], object] | None = None
    """The class of the item that an asyncio handler receives."""

    @property
    def name(self) -> str:
        """The name of the set, including the prefix."""
        return self._application.prefixed(self._declared_name)

    def _present(self, item: Any) -> Any:
        owned: OwnedItem[Data] = OwnedItem(item, self._application.backend)
        return owned if self._wrap_item is None else self._wrap_item(owned)

    def add(self, session: Session | None, name: str, data: Data | None = None) -> None:
        """Add the item ``name``.  If it exists with other ``data``, its handler is restarted."""
        self._add(session, name, data)

    def remove(self, session: Session | None, name: str) -> None:
        """Remove the item ``name`` if it exists, which stops its handler."""
        self._remove(session, name)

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
        return self._handler(function, options)
