"""A transaction that begins by locking a row, and waits for it only for a limited time.

Django has no time-out for this, so each kind of database needs statements of its own.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, TypeVar

from django.core.exceptions import ImproperlyConfigured
from django.db import OperationalError, connections, transaction

from uring.client.locks.errors import LockTimeout
from uring.runtime.base import monotonic

if TYPE_CHECKING:
    from django.db.backends.base.base import BaseDatabaseWrapper

T = TypeVar("T")
_LOCK_NOT_AVAILABLE = "55P03"
_MEMORY_SECONDS = 0.02


class RowBusy(Exception):
    """Another transaction has kept the row locked, or in SQLite the whole database."""


def check_database(using: str) -> None:
    """Raise ImproperlyConfigured unless ``using`` names a supported database."""
    if using not in connections:
        raise ImproperlyConfigured(f"using={using!r} is not a key of settings.DATABASES")
    if connections[using].vendor not in ("postgresql", "sqlite"):
        raise ImproperlyConfigured(
            f"the database {using!r} is {connections[using].display_name}, but atomic_lock() and "
            "atomic=True need PostgreSQL or SQLite"
        )


@contextmanager
def atomic_with_row(using: str, seconds: float, lock_row: Callable[[], T]) -> Iterator[T]:
    """Enter ``transaction.atomic``, and yield the result of ``lock_row()``, which must write.

    Raises RowBusy after ``seconds``; a surrounding transaction is then still usable.
    """
    connection = connections[using]
    with ExitStack() as block:
        if connection.vendor == "sqlite":
            with _busy_timeout(connection, seconds):  # BEGIN IMMEDIATE waits, too
                block.enter_context(transaction.atomic(using))
                result = lock_row()
        else:
            block.enter_context(transaction.atomic(using))
            with _lock_timeout(connection, seconds):
                result = lock_row()
        yield result


def _milliseconds(seconds: float) -> int:
    return max(1, round(seconds * 1000))  # 0 would mean no limit to PostgreSQL


@contextmanager
def _lock_timeout(connection: BaseDatabaseWrapper, seconds: float) -> Iterator[None]:
    """Limit the waits of PostgreSQL.  After an error, the rollback restores the former limit."""
    change = "set_config('lock_timeout', %s, true)"
    with connection.cursor() as cursor:
        limit = f"{_milliseconds(seconds)}ms"
        cursor.execute(f"SELECT current_setting('lock_timeout'), {change}", [limit])
        former = cursor.fetchone()[0]
        try:
            yield
        except OperationalError as error:
            codes = [getattr(error.__cause__, name, None) for name in ("sqlstate", "pgcode")]
            if _LOCK_NOT_AVAILABLE in codes:  # of psycopg and psycopg2
                raise RowBusy from error
            raise
        cursor.execute(f"SELECT {change}", [former])


@contextmanager
def _busy_timeout(connection: BaseDatabaseWrapper, seconds: float) -> Iterator[None]:
    """Limit the waits of SQLite."""
    connection.ensure_connection()
    sqlite = connection.connection  # Django would refuse statements after an error
    (former,) = sqlite.execute("PRAGMA busy_timeout").fetchone()
    sqlite.execute(f"PRAGMA busy_timeout = {_milliseconds(seconds)}")
    began, was_in_transaction = monotonic(), sqlite.in_transaction
    try:
        yield
    except OperationalError as error:
        code = getattr(error.__cause__, "sqlite_errorname", "")
        if not code.startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
            raise
        # SQLite does not wait if the transaction has read, because the writer would wait for it.
        if was_in_transaction and "BUSY" in code and monotonic() - began < seconds / 2:
            raise LockTimeout(
                "SQLite cannot wait for a writer in a transaction that has already read; add "
                f'"transaction_mode": "IMMEDIATE" to DATABASES[{connection.alias!r}]["OPTIONS"]'
            ) from error
        if "LOCKED" in code:  # a database in memory never waits, and the caller will try again
            time.sleep(min(seconds, _MEMORY_SECONDS))
        raise RowBusy from error
    finally:
        sqlite.execute(f"PRAGMA busy_timeout = {former}")
