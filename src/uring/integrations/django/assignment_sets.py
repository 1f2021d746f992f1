"""Assignment sets whose item changes commit with Django's transactions, and their handlers."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import timedelta
from typing import Any, Unpack, overload

from attrs import define, field
from django.db import DEFAULT_DB_ALIAS

from uring.client.sync.facade import JobResult
from uring.core.recipes.values import Data
from uring.integrations.application.item_sets import BaseAssignmentSet
from uring.integrations.application.options import AssignmentOptions, ItemHandlerOptions
from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_database
from uring.integrations.django.outbox import Target
from uring.integrations.django.project import project
from uring.integrations.sql.owned_items import BaseOwnedItem, fenced_transaction

_Handler = Callable[["OwnedItem[Data]"], JobResult]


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

        It locks the item's row in ``uring_fence``.  A process can have at most 8 such transactions
        open in each database, so do not nest them.  To catch a database error inside one, wrap the
        failing statement in a savepoint.
        """
        using = using or self._using
        check_database(using)
        return fenced_transaction(DjangoBackend(using), DjangoConnection(using), self._item)


@define(eq=False, slots=False)
class AssignmentSet(BaseAssignmentSet[Data]):
    """A named set of items whose changes commit with the current Django transaction.

    Create one with :func:`assignments`.  ``get``, ``list`` and ``owner`` do not reflect changes
    that are uncommitted or still in the outbox.
    """

    _target: Target = field(repr=False)

    @property
    def name(self) -> str:
        return self._declared_name

    @property
    def using(self) -> str | None:
        return self._using

    def _present(self, item: Any) -> OwnedItem[Data]:
        return OwnedItem(item, self._using or DEFAULT_DB_ALIAS)

    def add(self, name: str, data: Data | None = None) -> None:
        """Add the item ``name``.  If it exists with other ``data``, its handler is restarted.

        Inside a transaction, the change takes effect on commit, and otherwise immediately.
        """
        self._add(self._target, name, data)

    def remove(self, name: str) -> None:
        """Remove the item ``name`` if it exists, which stops its handler.

        Inside a transaction, the change takes effect on commit, and otherwise immediately.
        """
        self._remove(self._target, name)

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
        return self._handler(function, options)


def assignments(
    name: str,
    *,
    data_type: type[Data] | None = None,
    using: str | None = None,
    outbox: bool = True,
    **options: Unpack[AssignmentOptions],
) -> AssignmentSet[Data]:
    """Return the :class:`AssignmentSet` called ``name``, whose items workers divide up.

    :param data_type: The type of the items' data, such as a dataclass.
    :param using: The alias of the database in which to record changes.  Defaults to whichever
        database has an open transaction.
    :param outbox: As for :func:`timers`.
    :param options: The options of :meth:`uring.client.sync.Client.assignments`, such as ``count``
        and ``ttl``, except ``value``.
    """
    project.registry.add_item_set(name, using)
    return AssignmentSet(project, name, using, data_type, options, Target(using, outbox))
