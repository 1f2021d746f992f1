"""Calls an atomic job in a Django transaction."""

from collections.abc import Callable
from threading import Event
from typing import Any

from django.db import transaction
from django.db.transaction import TransactionManagementError

from uring.client import GiveUp
from uring.client.jobs.results import RolledBack
from uring.client.workers.error_text import describe_error
from uring.integrations.django.backend import DjangoBackend, DjangoConnection
from uring.integrations.sql.atomic_jobs import AtomicJob
from uring.integrations.sql.preparation import begin_preparation, end_preparation


def call_once(function: Callable[[Any], object], run: Any, using: str, is_local: bool) -> object:
    is_committed = Event()

    def call_in_transaction() -> object:
        transaction.on_commit(is_committed.set, using, robust=True)
        end_preparation(run)
        result = function(run)
        if transaction.get_rollback(using):
            raise TransactionManagementError(
                "the job has returned, but its transaction is marked for rollback; to catch a "
                "database error, put the query in a transaction.atomic() block of its own"
            )
        return result

    begin_preparation(run)
    job = AtomicJob(DjangoBackend(using), DjangoConnection(using), run, is_local)
    try:
        return job.call_once(call_in_transaction)
    except Exception as error:
        # The transaction has committed, so the error came from an on_commit hook.  Give up,
        # because a retry would skip the job and would not run its hooks again.
        if is_committed.is_set() and not is_local:
            cause = error.__cause__ if isinstance(error, RolledBack) else error
            raise GiveUp(f"an on_commit hook raised {describe_error(cause)}") from cause
        raise
