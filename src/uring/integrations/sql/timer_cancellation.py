"""Tells an atomic job that its timer is cancelled or replaced by a committed transaction."""

from __future__ import annotations

from collections.abc import Collection
from contextvars import ContextVar
from functools import partial

from attrs import define, field

from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.fence_table import Holder, look, while_held
from uring.integrations.sql.outbox_table import Row, read_rows
from uring.recipes.timers import Record


class Superseded(Exception):
    """Rolls the job back."""


@define(eq=False)
class RunningTimer:
    _backend: Backend
    _connection: Connection
    digest: str
    _record: Record = field(init=False)
    _own_changes: set[str] = field(factory=set, init=False)
    _is_superseded: bool = field(default=False, init=False)

    def check_before_job(self, run: Holder, run_id: str, key: str) -> None:
        """Raises Superseded.

        The cluster is read after the outbox, so that a row is not missed on its way between them.
        After an outage, a worker often claims a timer just before its cancellation is relayed.
        """
        row = self._row()
        record = Record.of(while_held(self._backend, run, partial(look, self._backend, key)))
        if record is None or not run_id.startswith(f"{record.id}-"):
            raise Superseded
        self._record = record
        if self._supersedes(row):
            raise Superseded

    def before_own_changes(self, rows: Collection[Row]) -> None:
        """A job that sets its own timer overwrites the row, but does not supersede itself."""
        if own := {row.change_id for row in rows if row.digest == self.digest}:
            self._is_superseded = self._is_superseded or self._supersedes(self._row())
            self._own_changes |= own

    def check_before_commit(self) -> None:
        """Raises Superseded."""
        if self._is_superseded or self._supersedes(self._row()):
            raise Superseded

    def _row(self) -> Row | None:
        return next(iter(read_rows(self._connection, self._backend.prefix, [self.digest])), None)

    def _supersedes(self, row: Row | None) -> bool:
        if row is None or row.change_id in self._own_changes:
            return False
        change = row.as_change()
        return change is not None and change.overwrites(self._record)


running_timer: ContextVar[RunningTimer | None] = ContextVar("running_timer", default=None)
"""The timer whose atomic job is being called in this thread or task."""
