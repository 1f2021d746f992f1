"""Makes the outbox code use the outbox table for assignment items instead of the one for timers.

Item changes follow the same rules as timer changes, and both tables have the same columns.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager

from attrs import define

from uring.core.recipes.assignments import PREFIX
from uring.integrations.sql.backend import Backend, Connection

ITEM_OUTBOX = "uring_item_outbox"


def outbox_name(assignments: str) -> str:
    """Return the name that identifies the assignment set ``assignments`` in outbox rows.

    The name contains a slash, so it cannot collide with the name of a timer set.
    """
    return PREFIX + assignments


def item_set_name(name: str) -> str | None:
    """Return the assignment set's name for the outbox name ``name``, or None for a timer set."""
    return name.removeprefix(PREFIX) if name.startswith(PREFIX) else None


def set_title(name: str) -> str:
    items = item_set_name(name)
    return f"the timers {name!r}" if items is None else f"the items {items!r}"


@define(unsafe_hash=True)
class ItemBackend(Backend):
    """A wrapper around the backend ``inner`` whose connections use the item outbox table."""

    inner: Backend

    def __attrs_post_init__(self) -> None:
        self.context = self.inner.context
        self.log = self.inner.log

    @property
    def title(self) -> str:
        return f"the items in {self.inner.title}"

    @property
    def prefix(self) -> str:
        return self.inner.prefix

    @property
    def keep_days(self) -> int:
        return self.inner.keep_days

    @property
    def relayed_sets(self) -> Collection[str] | None:
        return self.inner.relayed_sets

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        with self.inner.connect() as connection:
            self.choose_outbox_table(connection)
            yield connection

    def choose_outbox_table(self, connection: Connection) -> None:
        schema, dot, _ = connection.outbox_table.rpartition(".")
        connection.outbox_table = schema + dot + ITEM_OUTBOX

    def release_connection(self, *, close: bool) -> None:
        self.inner.release_connection(close=close)

    def wait[T](self, result: Awaitable[T]) -> T:
        return self.inner.wait(result)

    async def in_background(self, function: Callable[[], None]) -> None:
        await self.inner.in_background(function)
