"""Keeps a handler from running if its timer's cancellation is still waiting in an outbox."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from uring.integrations.django.backend import DjangoBackend
from uring.integrations.sql.atomic_jobs import skip_superseded
from uring.integrations.sql.fence_table import Run
from uring.integrations.sql.outbox_reader import OutboxReader
from uring.integrations.sql.outbox_table import timer_digest
from uring.integrations.sql.preparation import begin_preparation, end_preparation
from uring.integrations.sql.timer_cancellation import Superseded, current_record


def skip_if_superseded(run: Run, databases: Sequence[str]) -> bool:
    """Return whether the run was skipped, because its timer was cancelled or replaced.

    A database that cannot be read is ignored, since the handler may not need it.
    """
    if not databases:
        return False
    begin_preparation(run)
    digest = timer_digest(run.name, str(run.timer))
    rows = {using: _reader(using).read(digest) for using in databases}
    backend = DjangoBackend(next((using for using in rows if rows[using]), databases[0]))
    try:
        current_record(backend, run, rows.values())
    except Superseded:
        skip_superseded(backend, run)
        return True
    end_preparation(run)
    return False


@cache
def _reader(using: str) -> OutboxReader:
    return OutboxReader(DjangoBackend(using))
