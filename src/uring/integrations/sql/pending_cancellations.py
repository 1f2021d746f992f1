"""Skips a non-atomic timer handler if the timer's cancellation is still waiting in an outbox."""

from collections.abc import Sequence
from functools import partial

from uring.integrations.sql.atomic_jobs import skip_superseded
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.fence_table import Run
from uring.integrations.sql.outbox_table import Row, read_rows, timer_digest
from uring.integrations.sql.preparation import begin_preparation, end_preparation
from uring.integrations.sql.table_access import has_table
from uring.integrations.sql.timer_cancellation import Superseded, current_record


class OutboxReader:
    """Reads outbox rows with a timeout, so that jobs still run while the database is down."""

    def __init__(self, backend: Backend) -> None:
        self.backend = backend
        self._calls = backend.bounded_calls()
        self._is_failing = False

    def read(self, digest: str) -> Row | None:
        """Return the timer's pending change, or None if it has none or the outbox is unreadable."""
        try:
            row = self._calls.call(partial(self._read, digest))
        except Exception as error:
            if not self._is_failing:
                self._is_failing = True
                text = "jobs start without checking an outbox for cancellations: %r"
                self.backend.log.warning(text, error)
            return None
        self._is_failing = False
        return row

    def _read(self, digest: str) -> Row | None:
        with self.backend.connect() as connection:
            if not has_table(connection, connection.outbox_table):
                return None
            return next(iter(read_rows(connection, self.backend.prefix, [digest])), None)


def skip_if_superseded(run: Run, readers: Sequence[OutboxReader]) -> bool:
    """Skip the run if its timer was cancelled or replaced, and return whether it was skipped.

    An unreadable database does not block the run, because the handler may not need that database.
    """
    if not readers:
        return False
    begin_preparation(run)
    digest = timer_digest(run.name, str(run.timer))
    rows = {reader: reader.read(digest) for reader in readers}
    backend = next((reader for reader in readers if rows[reader]), readers[0]).backend
    try:
        current_record(backend, run, rows.values())
    except Superseded:
        skip_superseded(backend, run)
        return True
    end_preparation(run)
    return False
