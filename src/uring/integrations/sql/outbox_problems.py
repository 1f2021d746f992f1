"""Reports a stuck or failing outbox in the log, in ``health()`` and to ``uring doctor``."""

import math

from uring.client.problems import Problem
from uring.integrations.sql.outbox_table import OutboxTable, Row
from uring.integrations.sql.row_locks import RowBusy

WARNING_SECONDS = 60.0
"""The minimum interval between warnings that rows cannot be relayed."""
GRACE_SECONDS = 5.0
"""How long a problem must persist before the process is reported as unhealthy."""
STUCK_SECONDS = 10
"""How long a row can wait in the outbox before the outbox is reported as stuck."""


class OldRows:
    """Finds out whether an outbox is stuck: it has old rows, and no relay is removing them.

    Old rows alone are no problem.  A large ``set_many`` takes long to relay, and the rows of a long
    transaction are already old when it commits.  So look repeatedly before reporting a row.
    """

    def __init__(self, table: OutboxTable) -> None:
        self._table = table
        self._cutoff: int | None = None
        """Fixed while rows are watched, so that rows that grow old do not hide any progress."""
        self._count = 0

    def stuck_row(self) -> Row | None:
        """Return the oldest row, unless none is old, or some have left since the previous call."""
        if (row := self._table.oldest(STUCK_SECONDS)) is not None:
            self._cutoff = self._cutoff or self._table.time() - STUCK_SECONDS * 1000
            previous = self._count
            self._count = self._table.count_created_before(self._cutoff)
            if self._count and self._count >= previous:
                return row
        self._cutoff = None
        self._count = 0
        return None


class OutboxProblems:
    """Tracks and reports the problems that one sweeper (background relay) runs into."""

    def __init__(self, table: OutboxTable) -> None:
        self.is_used = False
        """Whether the database is known to be used for timers.

        If False, failed sweeps are logged, but do not make the process unhealthy.
        """
        self._old_rows = OldRows(table)
        self._backend = table.backend
        subject = f"the outbox of {table.backend.title}"
        self._failing = Problem(table.backend.context, subject, GRACE_SECONDS, kind="outbox")
        self._stuck = Problem(table.backend.context, subject, GRACE_SECONDS, kind="outbox")
        self._refusals: dict[str, str] = {}
        self._warned_at: dict[str, float] = {}
        self._is_closed = False

    def sweep_failed(self, reason: Exception | str, *, is_certain: bool = False) -> None:
        if isinstance(reason, RowBusy):
            reason = "another transaction has locked the database"
        else:
            self._warn("sweep", reason)
        if self.is_used and not self._is_closed:
            self._failing.report(f"cannot be relayed: {reason}", is_certain=is_certain)

    def sweep_succeeded(self) -> None:
        self._failing.resolve()

    def set_refused(self, timers: str, error: Exception) -> None:
        self._refusals[timers] = str(error)
        self._warn("set", error)

    def row_undecodable(self, row: Row) -> None:
        self._warn("row", undecodable(row))

    def check_backlog(self) -> None:
        """Report the oldest row if it is stuck.  Call this after a sweep that deleted no rows."""
        row = self._old_rows.stuck_row()
        if row is None:
            self._stuck.resolve()
        elif not self._is_closed:
            self._stuck.report(f"is stuck: {self._explain(row)}")

    def resolve(self) -> None:
        self._failing.resolve()
        self._stuck.resolve()

    def close(self) -> None:
        self._is_closed = True
        self.resolve()

    def _explain(self, row: Row) -> str:
        if row.series is None:
            return undecodable(row)
        reason = self._refusals.get(row.set_name, "an open transaction may have locked its row")
        return f"{row.title} has been waiting for over {STUCK_SECONDS} s; {reason}"

    def _warn(self, kind: str, reason: Exception | str) -> None:
        now = self._backend.context.runtime.seconds()
        if not self._is_closed and now >= self._warned_at.get(kind, -math.inf) + WARNING_SECONDS:
            self._warned_at[kind] = now
            text = "cannot relay the outbox of %s, will retry: %s"
            self._backend.log.warning(text, self._backend.title, reason)


def undecodable(row: Row) -> str:
    return (
        f"{row.title} cannot be decoded; upgrade this process, or make a new change in a "
        "transaction"
    )
