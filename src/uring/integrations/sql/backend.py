"""The interface that each framework implements: connections, transactions and client calls."""

import hashlib
import inspect
import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from logging import Logger
from typing import Any, cast
from urllib.parse import quote_from_bytes, unquote

from uring.client.context import Context
from uring.client.workers.tracing import without_root_spans
from uring.core.recipes.values import key_bytes
from uring.integrations.sql.bounded_calls import BoundedCalls
from uring.integrations.sql.database_errors import driver_codes, is_read_only
from uring.integrations.sql.deadlines import deadline, is_closed
from uring.utils.runtime.threaded import run

VENDORS = ("postgresql", "sqlite")
_IN_FAILED_TRANSACTION = "25P02"
STATEMENT_SECONDS = 10.0
"""The minimum deadline of uring's own statements.  The client's timeout applies if it is longer."""
DURABLE = {
    "postgresql": "CASE WHEN current_setting('synchronous_commit') = 'off' "
    "THEN set_config('synchronous_commit', 'on', true) END",
    "sqlite": "NULL",
}
"""An SQL expression that makes its transaction's commit survive a crash of the server.

Evaluate it in each transaction whose commit leads to a change in the cluster.
"""


class Connection(ABC):
    """A database connection, along with its current transaction, if any."""

    context: Context
    vendor: str
    fence_table: str
    outbox_table: str
    IntegrityError: type[Exception]
    TransactionError: type[Exception]
    sequence_advice: str
    """A hint for error messages that says how to reset the fence table's ID sequence."""
    immediate_advice: str
    """A hint for error messages that says how to make SQLite take the write lock at BEGIN."""
    _lock_seconds = 0.0

    @property
    def statement_seconds(self) -> float:
        return max(STATEMENT_SECONDS, self.context.timeout)

    @contextmanager
    def waiting_for_locks(self, seconds: float) -> Iterator[None]:
        """Extend the deadline of the block's statements by ``seconds``, which can be infinite."""
        previous = self._lock_seconds
        self._lock_seconds = seconds
        try:
            yield
        finally:
            self._lock_seconds = previous

    @contextmanager
    def own_statement(self, driver: Any = None, *, is_commit: bool = False) -> Iterator[None]:
        """Give one of uring's own statements a deadline, and keep it from starting a trace."""
        with without_root_spans(self.context.tracers), self._deadline(driver, is_commit=is_commit):
            yield

    @contextmanager
    def _deadline(self, driver: Any, *, is_commit: bool = False) -> Iterator[None]:
        if self.vendor == "sqlite" or self._lock_seconds == math.inf:
            yield
            return
        driver = driver or self.driver()
        # A commit gets twice the time, because it can wait for triggers and for a standby.
        seconds = self.statement_seconds * (2 if is_commit else 1) + self._lock_seconds
        try:
            with deadline(self.context.runtime, driver, seconds):
                yield
        except Exception as error:
            # After a failover, old connections are dead, or lead to a demoted server.
            if is_closed(driver) or is_read_only(error):
                with suppress(Exception):
                    self.retire()
            raise

    def has_failed_before(self, error: Exception) -> bool:
        """Return whether a statement was refused because of an earlier error in its transaction."""
        is_refused = _IN_FAILED_TRANSACTION in driver_codes(error)
        return is_refused or isinstance(error, self.TransactionError)

    @property
    def is_open(self) -> bool:
        """Whether the caller was using this connection before uring's first statement."""
        return False

    def closed_if_opened(self) -> AbstractContextManager[object]:
        """Return a context manager that releases the connection if its block has opened it."""
        return nullcontext()

    def retire(self) -> None:  # noqa: B027
        """Have the pool replace this connection once it is returned."""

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
        """Return the database driver's own connection.  Connecting, if needed, starts no trace."""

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
    def alias(self) -> str | None:
        """The database's name in the settings, if the framework can have several databases."""
        return None

    @property
    @abstractmethod
    def prefix(self) -> str:
        """The prefix that this environment (such as staging) adds to names in the cluster."""

    @property
    @abstractmethod
    def keep_days(self) -> int:
        """How many days rows are kept in the fence table."""

    @property
    def relayed_sets(self) -> Collection[str] | None:
        """The only sets whose leftover rows belong to this program, or None if all rows do."""
        return None

    @property
    def detects_divergence(self) -> bool:
        """Whether the database outlives this process, and can be used in the background."""
        return False

    @property
    def allows_background_writes(self) -> bool:
        """False if a write at a random moment could make the program's own transaction fail."""
        return True

    @abstractmethod
    def connect(self) -> AbstractContextManager[Connection]:
        """Return a context manager that yields a connection, and commits its changes on exit."""

    def choose_outbox_table(self, connection: Connection) -> None:  # noqa: B027
        """Make ``connection``, which uses the timers' outbox table, use this backend's."""

    def prepare_thread(self) -> None:  # noqa: B027
        """Prepare the calling thread, which is a new one of uring's own, to use the database."""

    def release_connection(self, *, close: bool) -> None:  # noqa: B027
        """Release this background thread's database connection before the thread goes idle.

        Pass ``close=True`` after an error, or if the thread is about to exit.
        """

    @contextmanager
    def leaving_no_connection(self) -> Iterator[None]:
        """Wrap background work that may continue after the program has closed its connections."""
        try:
            yield
        finally:
            self.release_connection(close=True)

    def bounded_calls(self) -> BoundedCalls:
        return BoundedCalls(self.release_connection, self.prepare_thread)

    def wait[T](self, result: Awaitable[T]) -> T:
        """Wait for ``result`` if it is awaitable, and otherwise return it unchanged."""
        return run(result) if inspect.isawaitable(result) else result

    def entered(self, lock: Any) -> AbstractContextManager[Any]:
        """Return a blocking context manager that holds ``lock``."""
        return cast("AbstractContextManager[Any]", lock)

    async def in_background(self, function: Callable[[], None]) -> None:
        """Run the blocking ``function`` without blocking the client's event loop."""

        def call() -> None:
            self.prepare_thread()
            function()

        await self.context.runtime.to_thread(call)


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
