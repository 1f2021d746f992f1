"""The interface to a framework: connections, transactions, and a way to wait for the client."""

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
from uring.runtime.threaded import run

if TYPE_CHECKING:
    from uring.client.context import Context

T = TypeVar("T")
KEEP_DAYS = 7
VENDORS = ("postgresql", "sqlite")


class Connection(ABC):
    """A connection to the database, with the transaction that it may have."""

    vendor: str
    fence_table: str
    outbox_table: str
    IntegrityError: type[Exception]
    TransactionError: type[Exception]
    sequence_advice: str
    """How to reset the sequence of the fence table."""
    immediate_advice: str
    """How to make SQLite's transactions begin with the write lock."""

    @abstractmethod
    def execute(self, statement: str, **parameters: object) -> list[Any]:
        """Run a statement with parameters of the form ``:name``, and return its rows."""

    @abstractmethod
    def update(self, statement: str, **parameters: object) -> int:
        """Run an UPDATE, and return the number of its rows."""

    @abstractmethod
    def atomic(self) -> AbstractContextManager[object]:
        """Return a block whose changes are rolled back if it raises."""

    @abstractmethod
    def on_commit(self, hook: Callable[[], object]) -> None:
        """Call ``hook`` after the commit.  Its failure must not affect the caller."""

    @abstractmethod
    def driver(self) -> Any:
        """Return the driver's connection, after connecting if necessary."""

    def has_required_hooks(self) -> bool:
        """Return whether hooks wait for the commit whose failure is a failure of the job."""
        return False


class Backend(ABC):
    """One database of a program, and the client that goes with it."""

    context: Context
    log: Logger

    @property
    @abstractmethod
    def prefix(self) -> str:
        """The prefix of this environment's names in the cluster."""

    @property
    @abstractmethod
    def keep_days(self) -> int:
        """The age at which rows of the fence table are deleted."""

    @abstractmethod
    def connect(self) -> AbstractContextManager[Connection]:
        """Return a connection whose changes are committed by the end of the block."""

    def release_connection(self, *, close: bool) -> None:  # noqa: B027
        """Note that this background thread will be idle, or with ``close``, failed or finished."""

    def wait(self, result: Awaitable[T]) -> T:
        """Wait for a coroutine of the client.  Results of the blocking client pass through."""
        return run(result) if inspect.isawaitable(result) else result

    def entered(self, lock: Any) -> AbstractContextManager[Any]:
        """Return a blocking context manager for a lock of the client."""
        return cast("AbstractContextManager[Any]", lock)

    async def in_background(self, function: Callable[[], None]) -> None:
        """Call blocking code from the client's event loop."""
        await self.context.runtime.to_thread(function)


def core_of(given: Any) -> Any:
    """Unwrap an object of the blocking client; those for asyncio have no wrapper."""
    return getattr(given, "_core", given)


def driver_codes(error: BaseException | None) -> list[str]:
    """Return the error codes of psycopg, asyncpg or sqlite3 among the causes of ``error``."""
    codes = []
    while error is not None:
        codes += [getattr(error, name, None) for name in ("sqlstate", "pgcode", "sqlite_errorname")]
        error = error.__cause__
    return [code for code in codes if code]


def sql_list(name: str, values: Iterable[object]) -> tuple[str, dict[str, Any]]:
    """Return a list in parentheses, as for ``IN`` or ``VALUES``, and its parameters."""
    parameters = {f"{name}{index}": value for index, value in enumerate(values)}
    return f"({', '.join(f':{each}' for each in parameters) or 'NULL'})", parameters


def digest_of(text: str) -> str:
    """Names can be too long for an index."""
    return hashlib.sha256(key_bytes(text)).hexdigest()


def quoted(key: str) -> str:
    """A key can have any bytes, and a text column cannot."""
    return quote_from_bytes(key_bytes(key), safe="/ :@")


def unquoted(text: str) -> str:
    return unquote(text, errors="surrogateescape")
