"""Writes a worker's report, to which its router and its backup each contribute a section."""

import math

from msgspec.structs import replace

from uring.client.context import Context
from uring.client.leases.renewal import HeldLease
from uring.core.recipes.routers import report_key
from uring.core.recipes.transactions import put_op
from uring.core.recipes.worker_reports import (
    REPORT_SECONDS,
    BackupReport,
    RollbackReport,
    RoutingReport,
    WorkerReport,
    decode_reports,
)
from uring.errors import DiskFull, Forbidden, UringError


class Reports:
    """The reports under ``prefix``, as one worker sees them."""

    def __init__(self, context: Context, prefix: str, ttl: float) -> None:
        self._context = context
        self._prefix = prefix
        self._ttl = ttl
        self._report = WorkerReport()
        self._lease: HeldLease | None = None
        self._written: WorkerReport | None = None
        self._due_at = -math.inf
        self._is_writing = False
        self._has_warned = False

    def hurry(self) -> None:
        """Let the next change be written immediately."""
        self._due_at = -math.inf

    def note_missing_backup(self) -> None:
        self._report = replace(self._report, lacks_backup=True)

    async def publish(
        self, lease: HeldLease, **sections: BackupReport | RollbackReport | RoutingReport
    ) -> None:
        """Replace some sections, and write the report if that is due.  Call this regularly."""
        report = replace(self._report, **sections)
        self._report = report
        now = self._context.runtime.seconds()
        is_due = lease is not self._lease or (report != self._written and now >= self._due_at)
        if self._is_writing or not is_due:
            return
        self._lease = lease
        self._written = None
        self._due_at = now + REPORT_SECONDS
        self._is_writing = True
        operation = put_op(report_key(self._prefix, lease.id), report.encode(), lease.id)
        try:
            await self._context.lease_calls(self._ttl).txn(then=[operation], repeatable=True)
            self._written = report
        except UringError as error:
            # The lease's renewals already report an outage, or the lease's end.
            if isinstance(error, DiskFull | Forbidden) and not self._has_warned:
                self._has_warned = True
                text = "this worker cannot update its figures under {prefix}: {error}"
                self._context.runtime.log.warn(text, prefix=self._prefix, error=error)
        finally:
            self._is_writing = False

    async def read(self, lease: int) -> WorkerReport | None:
        """Raises UringError."""
        return (await self._read_under(report_key(self._prefix, lease))).get(lease)

    async def read_all(self) -> dict[int, WorkerReport]:
        """Return each worker's report by its lease.  Raises UringError."""
        return await self._read_under(self._prefix)

    async def _read_under(self, prefix: str) -> dict[int, WorkerReport]:
        items = self._context.lease_calls(self._ttl).keys(prefix)
        return decode_reports(self._prefix, [item async for item in items])
