"""Detects that a timer was cancelled or replaced after its run was claimed."""

from collections.abc import Collection
from contextvars import ContextVar
from functools import partial

from attrs import define, field, frozen

from uring.core.recipes.jobs.timers import Record, TimerKeys
from uring.integrations.sql.backend import Backend, Connection
from uring.integrations.sql.fence_table import Run, look, while_held
from uring.integrations.sql.outbox_guards import Guard, guard_key
from uring.integrations.sql.outbox_table import Row, read_rows, timer_digest


class Superseded(Exception):
    """The job's timer was cancelled or replaced, so the job's transaction must be rolled back."""


@frozen
class RunningRecord:
    record: Record
    guard: Guard
    """The timer's guard key, whose receipts show which outbox changes have already been applied.

    It is read before ``record``, so ``record`` includes every change that has a receipt.
    """

    def is_overwritten_by(self, row: Row | None) -> bool:
        change = None if row is None else self.guard.unrelayed(row)
        return change is not None and change.overwrites(self.record)


def current_record(backend: Backend, run: Run, rows: Collection[Row | None]) -> RunningRecord:
    """Return the record of the run's timer, or raise Superseded if it was cancelled or replaced.

    That is common after an outage, when a worker claims a timer just before its cancellation is
    relayed.

    :param rows: The timer's row in each outbox, or None where it has none.  The caller must read
        them before this function reads the cluster.  In the opposite order, a change that is
        relayed between the two reads would be missed.
    """
    keys = TimerKeys(run.name)
    key = guard_key(keys, timer_digest(run.name, str(run.timer)))
    guard = while_held(backend, run, partial(look, backend, key)) if any(rows) else None
    timer = while_held(backend, run, partial(look, backend, keys.timer + str(run.timer)))
    record = Record.of(timer)
    if record is None or not run.id.startswith(f"{record.id}-"):
        raise Superseded
    running = RunningRecord(record, Guard.of(key, guard))
    if any(map(running.is_overwritten_by, rows)):
        raise Superseded
    return running


@define(eq=False)
class RunningTimer:
    _backend: Backend
    _connection: Connection
    digest: str
    _record: RunningRecord = field(init=False)
    _own_changes: set[str] = field(factory=set, init=False)
    _is_superseded: bool = field(default=False, init=False)

    def check_before_job(self, run: Run) -> None:
        self._record = current_record(self._backend, run, [self._row()])

    def before_own_changes(self, rows: Collection[Row]) -> None:
        """Note the job's changes to its own timer, so that they do not count as superseding it."""
        if own := {row.change_id for row in rows if row.digest == self.digest}:
            self._is_superseded = self._is_superseded or self._supersedes(self._row())
            self._own_changes |= own

    def check_before_commit(self) -> None:
        """Raise Superseded if the timer was cancelled or replaced while the job was running."""
        if self._is_superseded or self._supersedes(self._row()):
            raise Superseded

    def _row(self) -> Row | None:
        return next(iter(read_rows(self._connection, self._backend.prefix, [self.digest])), None)

    def _supersedes(self, row: Row | None) -> bool:
        is_own = row is not None and row.change_id in self._own_changes
        return not is_own and self._record.is_overwritten_by(row)


running_timer: ContextVar[RunningTimer | None] = ContextVar("running_timer", default=None)
"""The timer whose atomic job is running in this thread or task."""
