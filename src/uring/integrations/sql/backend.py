"""The interface that each framework implements: connections, transactions and client calls."""

from __future__ import annotations

import hashlib
import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AbstractContextManager
from logging import Logger
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import quote_from_bytes, unquote

from uring.client.values import key_bytes
from uring.integrations.sql.bounded_calls import BoundedCalls
from uring.utils.runtime.threaded import run

if TYPE_CHECKING:
    from uring.client.context import Context

T = TypeVar("T")
VENDORS = ("postgresql", "sqlite")


class Connection(ABC):
    """A database connection, along with its current transaction, if any."""

    vendor: str
    fence_table: str
    outbox_table: str
    IntegrityError: type[Exception]
    TransactionError: type[Exception]
    sequence_advice: str
    """A hint for error messages that says how to reset the fence table's ID sequence."""
    immediate_advice: str
    """A hint for error messages that says how to make SQLite take the write lock at BEGIN."""

    @abstractmethod
    def execute(self, statement: str, **parameters: object) -> list[Any]:
        """Run a statement with ``:name`` placeholders, and return the resulting rows."""

    @abstractmethod
    def update(self, statement: str, **parameters: object) -> int:
        """Run an UPDATE statement, and return the number of rows affected."""

    @abstractmethod
    def atomic(self) -> AbstractContextManager[object]:
        """Return a context manager that rolls back the block's changes if the block raises."""

    @abstractmethod
    def on_commit(self, hook: Callable[[], object]) -> None:
        """Call ``hook`` after the commit.  Errors in the hook must not propagate to the caller."""

    @abstractmethod
    def driver(self) -> Any:
        """Return the database driver's own connection object, connecting first if necessary."""

    @abstractmethod
    def discard(self) -> None:
        """Close the connection, instead of keeping it or returning it to a pool."""

    def flush(self) -> None:  # noqa: B027
        """Write the ORM's pending in-memory changes to the database."""

    def has_required_hooks(self) -> bool:
        """Return whether a non-robust commit hook is pending, whose failure fails the job."""
        return False


class Backend(ABC):
    """One of the application's databases, paired with the uring client to use for it."""

    context: Context
    log: Logger

    @property
    def title(self) -> str:
        """The database's name, as shown in log and error messages."""
        return "the database"

    @property
    @abstractmethod
    def prefix(self) -> str:
        """The prefix that this environment (such as staging) adds to names in the cluster."""

    @property
    @abstractmethod
    def keep_days(self) -> int:
        """How many days rows are kept in the fence table."""

    @abstractmethod
    def connect(self) -> AbstractContextManager[Connection]:
        """Return a context manager that yields a connection, and commits its changes on exit."""

    def choose_outbox_table(self, connection: Connection) -> None:  # noqa: B027
        """Make ``connection``, which uses the timers' outbox table, use this backend's."""

    def release_connection(self, *, close: bool) -> None:  # noqa: B027
        """Release this background thread's database connection before the thread goes idle.

        Pass ``close=True`` after an error, or if the thread is about to exit.
        """

    def bounded_calls(self) -> BoundedCalls:
        return BoundedCalls(self.release_connection)

    def wait(self, result: Awaitable[T]) -> T:
        """Wait for ``result`` if it is awaitable, and otherwise return it unchanged."""
        return run(result) if inspect.isawaitable(result) else result

    def entered(self, lock: Any) -> AbstractContextManager[Any]:
        """Return a blocking context manager that holds ``lock``."""
        return cast("AbstractContextManager[Any]", lock)

    async def in_background(self, function: Callable[[], None]) -> None:
        """Run the blocking ``function`` without blocking the client's event loop."""
        await self.context.runtime.to_thread(function)


def driver_codes(error: BaseException | None) -> list[str]:
    """Return any psycopg, asyncpg or sqlite3 error codes found in ``error`` and its causes."""
    codes = []
    while error is not None:
        codes += [getattr(error, name, None) for name in ("sqlstate", "pgcode", "sqlite_errorname")]
        error = error.__cause__
    return [code for code in codes if code]


def sql_list(name: str, values: Iterable[object]) -> tuple[str, dict[str, Any]]:
    """Return SQL placeholders such as ``(:a0, :a1)`` for ``values``, and the parameters to bind."""
    parameters = {f"{name}{index}": value for index, value in enumerate(values)}
    return f"({', '.join(f':{each}' for each in parameters) or 'NULL'})", parameters


def digest_of(text: str) -> str:
    """Return a fixed-length hash of ``text``, because names can be too long for an index."""
    return hashlib.sha256(key_bytes(text)).hexdigest()


def quoted(key: str) -> str:
    """Percent-encode ``key``, which may contain bytes that a text column cannot store."""
    return quote_from_bytes(key_bytes(key), safe="/ :@")


def unquoted(text: str) -> str:
    return unquote(text, errors="surrogateescape")
