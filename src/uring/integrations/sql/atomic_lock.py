"""Combines a uring lock with a database transaction."""

import itertools
import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial

from uring.client import LockLost, LockTimeout
from uring.core.recipes.argument_checks import check_timeout
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.fence_table import FenceTable, Holder, require_held
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import monotonic

ROW_SECONDS = 0.25
"""The initial time to wait for the database row while holding the uring lock.

The transaction that has locked the row may itself be waiting for the uring lock.  To break that
deadlock, the uring lock is released after each wait, and the next wait is twice as long.
"""
ROW_SECONDS_MAX = 2.0


@contextmanager
def fenced_lock[L: Holder](
    backend: Backend,
    connection: Connection,
    make_lock: Callable[[float | None], L],
    wait: float | timedelta | None,
) -> Iterator[L]:
    """Hold a uring lock and its database row, and run the block atomically.

    ``make_lock`` takes the remaining wait in seconds, and returns a new lock.  Raises LockTimeout
    if the lock and row are not acquired within ``wait`` seconds, and LockLost if the lock is lost.
    """
    wait = check_timeout("wait", wait)
    # Connect to the database before acquiring the lock.  Otherwise, the threads waiting for the
    # lock could use up the connection pool, and the lock's holder would wait forever to connect.
    connection.driver()
    deadline = monotonic() + (math.inf if wait is None else wait)
    left = wait
    for retries in itertools.count():
        row_seconds = backoff_delay(retries, ROW_SECONDS, ROW_SECONDS_MAX)
        with _turn(backend, make_lock(left)) as lock, ExitStack() as block:
            seconds = max(0.0, min(row_seconds, deadline - monotonic()))
            try:
                check = partial(FenceTable(backend, connection).check_token, lock)
                block.enter_context(atomic_with_row(backend, connection, seconds, check))
            except RowBusy:
                pass
            else:
                yield lock
                require_held(lock)
                return
        if wait is not None and (left := deadline - monotonic()) <= 0:
            raise LockTimeout(
                f"the lock {lock.name!r} was not free within {wait:g} s: another transaction has "
                "locked its row in the database"
            )


@contextmanager
def _turn[L: Holder](backend: Backend, lock: L) -> Iterator[L]:
    """Hold ``lock`` during the block, and ignore a LockLost error from releasing it afterwards.

    By then, the block has already taken effect, so the caller must not see a failure.
    """
    has_ended = False
    try:
        with backend.entered(lock):
            yield lock
            has_ended = True
    except LockLost:
        if not has_ended:
            raise
