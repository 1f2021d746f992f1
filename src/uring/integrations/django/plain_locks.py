"""Warns of a plain lock that is released before its transaction has committed."""

from __future__ import annotations

from contextlib import suppress
from weakref import WeakSet

from uring.client.sync import Lock
from uring.integrations.django.commit_hooks import own_transactions
from uring.utils.runtime.standard_log import StandardLog

_log = StandardLog()


class ReleaseCheck:
    """Warns only once in a process, because the lock may protect something other than rows."""

    def __init__(self) -> None:
        self.exempt: WeakSet[Lock] = WeakSet()
        """The locks of ``atomic_lock``, whose row keeps the next holder out until the commit."""
        self.has_warned = False

    def __call__(self, lock: object) -> None:
        if self.has_warned or type(lock) is not Lock or lock in self.exempt:
            return
        with suppress(Exception):  # a release never raises, whatever has changed in Django
            # Semaphores and read locks have several holders, so they cannot protect an update.
            if own_transactions() and lock.token and lock.limit == 1:
                self.has_warned = True
                _log.warn(
                    "{lock} is released inside a database transaction, so its next holder can "
                    "read old rows and overwrite your changes. Use atomic_lock from "
                    "uring.integrations.django, or take the lock outside the transaction. With "
                    "ATOMIC_REQUESTS, each view is a transaction",
                    lock=lock.title,
                )


check_release = ReleaseCheck()
