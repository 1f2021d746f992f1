"""Directs the outbox's SQL to the table for items.

Changes of items follow the same rules as those of timers, and their table has the same columns.
It is a separate table because a relay of 0.5 would take its rows for timers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from attrs import define

from uring.core.recipes.assignments import PREFIX
from uring.integrations.sql.backend import Backend, Connection

T = TypeVar("T")
ITEM_OUTBOX = "uring_item_outbox"


def outbox_name(assignments: str) -> str:
    """Return the name of a set of items in outbox rows.  No timer set has a slash in its name."""
    return PREFIX + assignments


def item_set_name(name: str) -> str | None:
    """Undo :func:`outbox_name`, or return None for the name of a timer set."""
    return name.removeprefix(PREFIX) if name.startswith(PREFIX) else None


def for_items(connection: Connection) -> Connection:
    """Point ``connection`` to the table for items, in the schema of the one for timers."""
    schema, dot, _ = connection.outbox_table.rpartition(".")
    connection.outbox_table = schema + dot + ITEM_OUTBOX
    return connection


@define(unsafe_hash=True)
class ItemBackend(Backend):
    """The same database as ``inner``, with the table for items as its outbox."""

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

    @contextmanager
    def connect(self) -> Iterator[Connection]:
        with self.inner.connect() as connection:
            yield for_items(connection)

    def release_connection(self, *, close: bool) -> None:
        self.inner.release_connection(close=close)

    def wait(self, result: Awaitable[T]) -> T:
        return self.inner.wait(result)

    async def in_background(self, function: Callable[[], None]) -> None:
        await self.inner.in_background(function)
