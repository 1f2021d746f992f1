"""Decides whether the release of a lock also revokes the lock's lease."""

from collections.abc import Iterable

from uring.core.keyspace.records import CLIENT
from uring.core.recipes.ephemeral_keys import is_running


def is_in_use(lease: int, names: Iterable[bytes]) -> bool:
    """Return whether a lock or a worker relies on ``lease``, given the names of its keys.

    The only system keys with a client's lease are those of a ring's workers.
    """
    return any(name[:1] != CLIENT or is_running(name[1:], lease) for name in names)
