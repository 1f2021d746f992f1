"""The item object that an assignment handler receives, and transactions fenced by its token."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial
from typing import Any, Generic, cast

from attrs import define, frozen

from uring.client.internal import data_type_of
from uring.client.problems import Problem
from uring.core.recipes.values import Data
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.fence_table import FenceTable, atomic_while_held, require_held
from uring.integrations.sql.item_connections import turn_to_connect

GRACE_SECONDS = 5.0
"""How long a transaction can keep waiting for its item's row before that counts as a problem."""


class BaseOwnedItem(Generic[Data]):
    """Wraps an Assignment of the blocking or asyncio client, or a :class:`LocalItem`."""

    def __init__(self, item: Any) -> None:
        self._item = item

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._item.title}>"

    @property
    def name(self) -> str:
        """The name of the item."""
        return cast("str", self._item.name)

    @property
    def data(self) -> Data:
        """The data with which the item was added."""
        return cast("Data", self._item.data)

    @property
    def token(self) -> int:
        """The fencing token, which increases whenever the item is moved, changed or added again."""
        return cast("int", self._item.token)

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the item."""
        return cast("bool", self._item.is_held)


@define
class LocalItem:
    """A stand-in for an owned item, used to call a handler in a test without a cluster.

    The first call of ``wait_lost`` reports the item as lost, so the handler's loop runs only once.
    """

    name: str
    data: Any
    token: int = 0
    is_held: bool = True

    @property
    def title(self) -> str:
        return f"item {self.name!r}"

    def wait_lost(self, timeout: float | timedelta | None = None) -> bool:
        self.is_held = False
        return True


def local_item(assignments: Any, name: str, data: Any) -> LocalItem:
    """Return an item with ``data`` as a worker would read it, or raise if it has the wrong type."""
    data_type = data_type_of(assignments)
    return LocalItem(name, data_type.from_json(data_type.to_json(data)))


@contextmanager
def fenced_transaction(backend: Backend, connection: Connection, item: Any) -> Iterator[None]:
    """Run the block atomically, or raise LockLost if a later owner of ``item`` has committed.

    The item's row in the fence table stays locked, so the next owner waits for this transaction.
    """
    with ExitStack() as block:
        if isinstance(item, LocalItem):
            block.enter_context(connection.atomic())
        else:
            _lock_row(block, backend, connection, item)
        yield
        _require_intact(connection)
        if not isinstance(item, LocalItem):
            require_held(item)


def _lock_row(block: ExitStack, backend: Backend, connection: Connection, item: Any) -> None:
    """Enter the item's transaction in ``block``, and report a long wait for its row."""
    check = partial(FenceTable(backend, connection).check_token, _Holder(item))
    # An item that has a connection already must not wait for items that wait for the pool.
    end_turn = None if connection.is_open else block.enter_context(turn_to_connect(backend, item))
    block.enter_context(connection.closed_if_opened())
    problem = Problem(backend.context, item.title, GRACE_SECONDS)

    def report() -> None:
        problem.report(
            "is waiting for another transaction, such as that of a paused owner or an enclosing "
            "block"
        )
        # Otherwise, a few locked rows would stop all other items.
        if end_turn is not None:
            end_turn()

    try:
        block.enter_context(atomic_while_held(backend, connection, item, check, report))
    finally:
        problem.resolve()


def _require_intact(connection: Connection) -> None:
    """Raise if the block has caught a database error, because COMMIT would silently roll back.

    After such an error, PostgreSQL and Django both refuse further queries.
    """
    try:
        connection.execute("SELECT 1")
    except Exception as error:
        if not connection.has_failed_before(error):
            raise
        raise connection.TransactionError(
            "the item's transaction is marked for rollback, so nothing is committed; to recover "
            "from a database error, use a savepoint"
        ) from error


@frozen
class _Holder:
    """Adapts an item for the fence table by using its full cluster key as its ``name``.

    The item's own name is not unique, because a lock or an item in another set can have the same
    name.
    """

    item: Any

    @property
    def name(self) -> str:
        return cast("str", self.item.key)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.item, name)
