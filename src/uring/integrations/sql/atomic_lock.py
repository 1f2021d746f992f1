"""A lock together with an atomic block."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TypeVar

from uring.client.argument_checks import check_timeout
from uring.client.fencing import LockLost
from uring.client.locks.errors import LockTimeout
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.fence_table import Fences, Holder, require_held
from uring.integrations.sql.row_locks import RowBusy, atomic_with_row
from uring.runtime.base import monotonic

L = TypeVar("L", bound=Holder)
ROW_SECONDS, ROW_SECONDS_MAX = 0.25, 2.0
"""The wait for the row in one turn at the lock, which doubles with each turn, and its maximum.

The transaction that has the row may be waiting for the lock, which only the end of a turn resolves.
"""


@contextmanager
def fenced_lock(
    backend: Backend,
    connection: Connection,
    make_lock: Callable[[float | None], L],
    wait: float | None,
) -> Iterator[L]:
    """Hold ``make_lock(seconds left)`` and its row.  Raises LockTimeout or LockLost."""
    wait = check_timeout("wait", wait)
    # Otherwise the holder could wait for a pool whose connections all wait for the lock.
    connection.driver()
    deadline = monotonic() + (math.inf if wait is None else wait)
    left, row_seconds = wait, ROW_SECONDS
    while True:
        with _turn(backend, make_lock(left)) as lock, ExitStack() as block:
            seconds = max(0.0, min(row_seconds, deadline - monotonic()))
            try:
                check = partial(Fences(backend, connection).check_token, lock)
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
        row_seconds = min(2 * row_seconds, ROW_SECONDS_MAX)


@contextmanager
def _turn(backend: Backend, lock: L) -> Iterator[L]:
    """Hold ``lock``, but ignore a loss that its release finds: the block has taken effect."""
    has_ended = False
    try:
        with backend.entered(lock):
            yield lock
            has_ended = True
    except LockLost:
        if not has_ended:
            raise
