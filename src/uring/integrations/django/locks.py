"""Combines a uring lock with a Django transaction."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta

from django.db import DEFAULT_DB_ALIAS

from uring.client.sync import Lock
from uring.client.wrappers import core_of
from uring.core.recipes.argument_checks import TTL_SECONDS
from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_database
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.lazy_client import client
from uring.integrations.django.plain_locks import fenced_locks
from uring.integrations.sql.atomic_lock import fenced_lock


@contextmanager
def atomic_lock(
    name: str,
    *,
    wait: float | timedelta | None = None,
    ttl: float | timedelta = TTL_SECONDS,
    witness: bool = False,
    using: str = DEFAULT_DB_ALIAS,
) -> Iterator[Lock]:
    """Hold the lock ``name``, and run the ``with`` block in a database transaction.

    The next holder starts only after the outermost transaction commits or rolls back.  Raises
    LockTimeout if the wait times out, and LockLost if the lock is lost.  In both cases, the block
    has no effect on the database.

    :param wait: How many seconds to wait for the lock.  None waits forever.
    :param ttl: If the holder dies, the lock is released within this many seconds.
    :param witness: If True, a small helper process releases the lock as soon as this process and
        its forked children have died.
    :param using: The alias of the database, which must be PostgreSQL or SQLite.
    """

    def make_lock(seconds: float | None) -> Lock:
        lock = client.lock(prefixed(name), ttl, wait=seconds, witness=witness)
        fenced_locks.add(core_of(lock))
        return lock

    check_database(using)
    with fenced_lock(DjangoBackend(using), DjangoConnection(using), make_lock, wait) as lock:
        yield lock
