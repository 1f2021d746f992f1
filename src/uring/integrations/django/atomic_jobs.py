"""Calls a job in a transaction that also records its run.

The call returns only if the job's work is done: by this attempt, or by an earlier one.
"""

from __future__ import annotations

import inspect
import logging
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from django.db import IntegrityError, connections, transaction
from django.db.models import QuerySet
from django.db.transaction import TransactionManagementError

from uring.integrations.django import fences
from uring.integrations.django.models import Fence
from uring.integrations.django.row_locks import RowBusy, atomic_with_row

if TYPE_CHECKING:
    from uring.client.sync import Run

ROW_SECONDS = 2.0
"""How often a run that waits for its row checks that it is still held."""
_logger = logging.getLogger("uring.django")


class UnfinishedHooks(Exception):
    """An earlier attempt has committed, but not all of its ``on_commit`` hooks have returned."""


def call_once(
    function: Callable[[Run], object], run: Run, key: str, using: str, is_local: bool
) -> Any:
    """Call ``function``, unless another attempt has committed ``run``."""
    row = fences.row_of_run(run, key, using)
    record = partial(fences.record_run, run, key, using)
    commits = not connections[using].in_atomic_block  # the transaction of a TestCase never does
    while True:
        fences.require_held(run)
        with ExitStack() as block:
            try:
                block.enter_context(atomic_with_row(using, ROW_SECONDS, record))
            except RowBusy:
                _logger.warning("%s waits for another transaction", run.title)
                continue
            except IntegrityError as error:
                # After the rollback, every isolation level sees the row of the other attempt.
                _skip(run, row.first(), error, using)
                return None
            fences.require_held(run)
            result = _call(function, run, using)
            _record_hooks(row, using, commits)
            if not is_local:
                fences.confirm(run)
            return result


def _skip(run: Run, row: Fence | None, error: IntegrityError, using: str) -> None:
    """Raise unless ``row`` proves that an earlier attempt has done all the work."""
    if row is None:
        raise IntegrityError(
            f"cannot record the run in {Fence._meta.db_table}; if the table was copied without its "
            f"sequence, run the output of manage.py sqlsequencereset uring --database {using}: "
            f"{error}"
        ) from error
    if row.kind == Fence.HOOKS:
        raise UnfinishedHooks(
            "an earlier attempt has committed its transaction, but an on_commit hook has failed or "
            "was interrupted, and cannot be retried; see the log of that attempt"
        ) from None
    _logger.warning("%s is skipped: its effect is committed already", run.title)


def _call(function: Callable[[Run], object], run: Run, using: str) -> object:
    """Raise in the cases that would otherwise look like a success, but commit none of the work."""
    try:
        result = function(run)
    except SystemExit as error:
        if error.code:
            raise
        raise SystemExit("the job has exited, so its transaction is rolled back") from error
    if inspect.iscoroutine(result) or inspect.isgenerator(result):  # as from a decorator
        result.close()
        raise TypeError("a job must be an ordinary function, without `async def` or `yield`")
    if transaction.get_rollback(using):
        raise TransactionManagementError(
            "the job has returned, but its transaction is marked for rollback; to catch a database "
            "error, put the query in a transaction.atomic() block of its own"
        )
    return result


def _record_hooks(row: QuerySet[Fence], using: str, commits: bool) -> None:
    """Mark the row until the job's hooks have returned.  Robust hooks are allowed to fail."""

    def unmark() -> None:
        row.update(kind=Fence.RUN)

    has_hooks = commits and not all(robust for _, _, robust in connections[using].run_on_commit)
    # Also without hooks: after an error in raw SQL, PostgreSQL's COMMIT would silently roll back.
    if not row.update(kind=Fence.HOOKS if has_hooks else Fence.RUN):
        raise TransactionManagementError("the job has rolled back its own transaction")
    if has_hooks:
        transaction.on_commit(unmark, using, robust=True)  # Django drops it if an earlier one fails
