"""Refuses a plain lock that would be released before its transaction has committed."""

from weakref import WeakSet

from django.db.transaction import TransactionManagementError

from uring.client import Lock
from uring.integrations.django.commit_hooks import own_transactions

fenced_locks: WeakSet[Lock] = WeakSet()
"""The locks of ``atomic_lock``, whose row keeps the next holder out until the commit."""


def refuse_in_transaction(lock: Lock) -> None:
    if lock not in fenced_locks and own_transactions():
        raise TransactionManagementError(
            f"{lock.title} was requested inside a database transaction, so its next holder could "
            "read old rows and overwrite your changes.  Use atomic_lock from "
            "uring.integrations.django, or take the lock outside the transaction (with "
            "ATOMIC_REQUESTS, each view is one).  If the lock guards no rows, take it with a "
            "uring.client.sync.Client of your own"
        )
