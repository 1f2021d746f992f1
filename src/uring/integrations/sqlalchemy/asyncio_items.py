"""Assignment sets whose item changes commit with an ``AsyncSession``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Generic, TypeAlias, Unpack, overload

from sqlalchemy.util import greenlet_spawn

from uring.client.assignments.assignments import AssignmentInfo
from uring.client.partitions.owner_lookup import Owner
from uring.client.values import Data
from uring.integrations.sql.item_service import ItemHandlerOptions
from uring.integrations.sql.owned_items import BaseOwnedItem, LocalItem
from uring.integrations.sqlalchemy.backend import in_greenlet
from uring.integrations.sqlalchemy.items import Items
from uring.integrations.sqlalchemy.jobs import STORED

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncSession

    from uring.client.assignments.assignments import Assignments

    _Handler: TypeAlias = Callable[["AsyncOwnedItem[Data]"], Coroutine[Any, Any, object]]


class AsyncOwnedItem(BaseOwnedItem[Data]):
    """An item that this worker owns, passed to the handler of an :class:`AsyncAssignmentSet`."""

    def __init__(self, item: Any, items: Items) -> None:
        super().__init__(item)
        self._items = items

    async def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        """Wait up to ``timeout`` seconds, and return True as soon as the item is lost."""
        if isinstance(self._item, LocalItem):
            return self._item.wait_lost(timeout)
        return bool(await self._item.wait_lost(timeout))

    @asynccontextmanager
    async def transaction(self) -> AsyncIterator[AsyncSession]:
        """Open a session and a transaction, which commits at the end of the block.

        Raises LockLost, and commits nothing, if the item is lost or a later owner has committed.
        The next owner's transactions wait for this one, so keep it short.
        """
        async with in_greenlet(self._items.transaction(self._item)) as session:
            yield session


class AsyncAssignmentSet(Generic[Data]):
    """A named set of items, returned by :meth:`AsyncDatabase.assignments`.

    Each change takes effect when the ``session`` that you pass commits.  If you pass None as the
    session, the change takes effect immediately.  ``get``, ``list`` and ``owner`` do not reflect
    changes that are uncommitted or still in the outbox.
    """

    def __init__(self, items: Items, make_assignments: Callable[[], Assignments[Data]]) -> None:
        self._items = items
        self._make_assignments = make_assignments
        self._assignments = make_assignments()
        self.name = self._assignments.name

    async def add(self, session: AsyncSession | None, name: str, data: Data | None = None) -> None:
        """Add the item ``name``.  If it exists with other ``data``, its handler is restarted."""
        await greenlet_spawn(self._items.add, self._assignments, session, name, data)

    async def remove(self, session: AsyncSession | None, name: str) -> None:
        """Remove the item ``name`` if it exists, which stops its handler."""
        await greenlet_spawn(self._items.remove, self._assignments, session, name)

    async def get(self, name: str) -> AssignmentInfo[Data] | None:
        """Return the item ``name``, or None if it does not exist."""
        return await self._assignments.get(name)

    async def list(self, prefix: str = "", *, failing: bool = False) -> list[AssignmentInfo[Data]]:
        """Return the items whose names start with ``prefix``, or only the ``failing`` ones."""
        return await self._assignments.list(prefix, failing=failing)

    async def owner(self, name: str) -> Owner | None:
        """Return the owner of the item ``name``, or None if it is unowned or missing."""
        return await self._assignments.owner(name)

    @overload
    def handler(self, function: _Handler[Data], /) -> _Handler[Data]: ...
    @overload
    def handler(
        self, /, **options: Unpack[ItemHandlerOptions]
    ) -> Callable[[_Handler[Data]], _Handler[Data]]: ...
    def handler(self, function: Any = None, /, **options: Unpack[ItemHandlerOptions]) -> Any:
        """Register the decorated ``function(item)``, which the worker calls for each of its items.

        The function is cancelled when its item is removed, changed or moved.
        If it returns or raises earlier, it is restarted with backoff.  Takes the same options as
        :meth:`uring.client.Assignments.run`.
        """
        return self._items.handler(self._make_assignments, function, options)

    async def run_handler(self, name: str, data: Data = STORED) -> Any:
        """Call the handler for the item ``name``, and return its result.  Intended for tests.

        ``wait_lost`` returns True at its first call, so a polling loop runs once.  ``data``
        defaults to the item's stored data.
        """
        return await greenlet_spawn(self._items.run_locally, self._assignments, name, data)
