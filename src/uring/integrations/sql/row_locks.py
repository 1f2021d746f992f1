"""Starts a transaction by locking a row, with a limit on how long to wait for the lock."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress

from uring.client import LockTimeout
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.database_errors import driver_codes

_LOCK_NOT_AVAILABLE = "55P03"
_MEMORY_SECONDS = 0.02


class RowBusy(Exception):
    """The wait for a row lock, or for SQLite's database lock, timed out."""


@contextmanager
def atomic_with_row[T](
    backend: Backend, connection: Connection, seconds: float, lock_row: Callable[[], T]
) -> Iterator[T]:
    """Enter an atomic block, call ``lock_row()`` to lock a row by writing it, and yield its result.

    Raises RowBusy if the row is still locked after ``seconds``.  Any enclosing transaction remains
    usable.
    """
    with ExitStack() as block:
        if connection.vendor == "sqlite":
            # Start the transaction under the timeout, because BEGIN IMMEDIATE waits for the write
            # lock.
            with busy_timeout(backend, connection, seconds):
                block.enter_context(connection.atomic())
                result = lock_row()
        else:
            block.enter_context(connection.atomic())
            with _lock_timeout(connection, seconds):
                result = lock_row()
        yield result


def _milliseconds(seconds: float) -> int:
    return max(1, round(seconds * 1000))  # PostgreSQL treats 0 as no timeout.


@contextmanager
def _lock_timeout(connection: Connection, seconds: float) -> Iterator[None]:
    """Limit PostgreSQL's lock waits to ``seconds`` inside the block, and raise RowBusy on timeout.

    After an error, the previous limit is not restored here, because the rollback does that.
    """
    change = "set_config('lock_timeout', :limit, true)"
    [(previous, _)] = connection.execute(
        f"SELECT current_setting('lock_timeout'), {change}", limit=f"{_milliseconds(seconds)}ms"
    )
    try:
        with connection.waiting_for_locks(seconds):
            yield
    except Exception as error:
        if _LOCK_NOT_AVAILABLE in driver_codes(error):
            raise RowBusy from error
        raise
    connection.execute(f"SELECT {change}", limit=previous)


@contextmanager
def busy_timeout(backend: Backend, connection: Connection, seconds: float) -> Iterator[None]:
    """Limit SQLite's lock waits to ``seconds`` inside the block, and raise RowBusy on timeout."""
    runtime = backend.context.runtime
    began = runtime.seconds()
    previous = None
    was_in_transaction = False
    has_succeeded = False
    try:
        was_in_transaction = connection.driver().in_transaction
        [(previous,)] = connection.execute("PRAGMA busy_timeout")
        connection.execute(f"PRAGMA busy_timeout = {_milliseconds(seconds)}")
        yield
        has_succeeded = True
    except Exception as error:
        code = "".join(driver_codes(error)[:1])
        if not code.startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
            raise
        # A transaction that has already read gets SQLITE_BUSY immediately, because waiting would
        # deadlock with the current writer.  Retrying cannot help, so detect that case by its speed.
        if was_in_transaction and "BUSY" in code and runtime.seconds() - began < seconds / 2:
            raise LockTimeout(
                "SQLite cannot wait for a writer in a transaction that has already read; "
                + connection.immediate_advice
            ) from error
        # An in-memory database fails immediately instead of waiting for the lock.  Sleep briefly,
        # so that the caller's retries do not become a busy loop.
        if "LOCKED" in code:
            backend.wait(runtime.sleep(min(seconds, _MEMORY_SECONDS)))
        raise RowBusy from error
    finally:
        if previous is not None:
            # A cancelled query loses its connection.  Do not replace the cancellation with the
            # error that this statement then raises.
            with nullcontext() if has_succeeded else suppress(Exception):
                connection.execute(f"PRAGMA busy_timeout = {previous}")
