"""A lock together with a transaction."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from django.db import DEFAULT_DB_ALIAS

from uring.client.argument_checks import TTL_SECONDS
from uring.integrations.django.backend import DjangoBackend, DjangoConnection, check_database
from uring.integrations.django.configuration import prefixed
from uring.integrations.django.lazy_client import client
from uring.integrations.sql.atomic_lock import fenced_lock

if TYPE_CHECKING:
    from uring.client.sync import Lock


@contextmanager
def atomic_lock(
    name: str,
    *,
    wait: float | None = None,
    ttl: float = TTL_SECONDS,
    witness: bool = False,
    using: str = DEFAULT_DB_ALIAS,
) -> Iterator[Lock]:
    """Hold the lock ``name``, and run the block in a transaction on the database ``using``.

    The next holder starts only after the outermost transaction commits or rolls back.  Raises
    LockTimeout after waiting ``wait`` seconds, and LockLost if the lock was lost.  In both cases,
    the block has no effect on the database.  ``ttl`` and ``witness`` work as in ``client.lock``.
    """

    def make_lock(seconds: float | None) -> Lock:
        return client.lock(prefixed(name), ttl, wait=seconds, witness=witness)

    check_database(using)
    with fenced_lock(DjangoBackend(using), DjangoConnection(using), make_lock, wait) as lock:
        yield lock
