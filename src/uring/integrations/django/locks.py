"""A lock together with a transaction."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from django.db import DEFAULT_DB_ALIAS, connections

from uring.client.arguments import TTL_SECONDS, check_timeout
from uring.client.fencing import LockLost
from uring.client.locks.errors import LockTimeout
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.lazy_client import client
from uring.integrations.django.row_locks import RowBusy, atomic_with_row, check_database
from uring.runtime.base import monotonic

if TYPE_CHECKING:
    from uring.client.sync import Lock

ROW_SECONDS, ROW_SECONDS_MAX = 0.25, 2.0
"""The wait for the row in one turn at the lock, which doubles with each turn, and its maximum.

The transaction that has the row may be waiting for the lock, which only the end of a turn resolves.
"""


@contextmanager
def atomic_lock(
    name: str,
    *,
    wait: float | None = None,
    ttl: float = TTL_SECONDS,
    witness: bool = False,
    using: str = DEFAULT_DB_ALIAS,
) -> Iterator[Lock]:
    """Hold the lock ``name``, and run the block in a transaction of the database ``using``.

    The next holder begins after the outermost transaction has ended.  Raises LockTimeout if that
    takes more than ``wait`` seconds, and LockLost if the lock was lost; the block then has no
    effect in the database.  ``ttl`` and ``witness`` are those of ``client.lock``.
    """
    from uring.integrations.django import fences  # models need the loaded applications

    check_database(using)
    wait = check_timeout("wait", wait)
    # Otherwise the holder could wait for a pool whose connections all wait for the lock.
    connections[using].ensure_connection()
    deadline = monotonic() + (math.inf if wait is None else wait)
    left, row_seconds = wait, ROW_SECONDS
    while True:
        with (
            _turn(client.lock(prefixed(name), ttl, wait=left, witness=witness)) as lock,
            ExitStack() as block,
        ):
            seconds = max(0.0, min(row_seconds, deadline - monotonic()))
            try:
                check = partial(fences.check_token, lock, using)
                block.enter_context(atomic_with_row(using, seconds, check))
            except RowBusy:
                pass
            else:
                yield lock
                fences.require_held(lock)
                return
        if wait is not None and (left := deadline - monotonic()) <= 0:
            raise LockTimeout(
                f"the lock {name!r} was not free within {wait:g} s: another transaction has "
                "locked its row in the database"
            )
        row_seconds = min(2 * row_seconds, ROW_SECONDS_MAX)


@contextmanager
def _turn(lock: Lock) -> Iterator[Lock]:
    """Hold ``lock``, but ignore a loss that its release finds: the block has taken effect."""
    has_ended = False
    try:
        with lock:
            yield lock
            has_ended = True
    except LockLost:
        if not has_ended:
            raise
