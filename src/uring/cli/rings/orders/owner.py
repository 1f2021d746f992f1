"""Reads what the worker that carries out a rollback reports about it."""

from collections.abc import Callable
from contextlib import suppress

from uring.cli.rings.orders.ordering import poll
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.sync import Client
from uring.core.recipes.rings.state import RingState
from uring.core.recipes.routers import report_key, ring_reports_prefix
from uring.core.recipes.worker_reports import RollbackOutcome, WorkerReport, decode_reports
from uring.errors import UringError

REPORT_SECONDS = 3.0
"""How long a running worker may need to report its start, or a swap."""


class Owner:
    """The worker of a vnode.  It may restart, so the methods take the ring's current state."""

    def __init__(self, client: Client, state: RingState, vnode: int) -> None:
        self.name = state.names.get(state.vnodes[vnode].owner, "")
        self._client = client
        self._vnode = vnode
        before = state.vnodes[vnode]
        self._lowest_token = before.token + (before.order is None)
        """An order raises the token, unless this command only repeats it."""
        self.sequence = 0
        """The number of the last progress record that it has reported."""
        report = self._poll(state, lambda report: report.backup, REPORT_SECONDS)
        rollbacks = report.rollbacks
        self.has_reported = rollbacks is not None
        self.groups = (
            Patterns(rollbacks.exclude, rollbacks.independent) if rollbacks else Patterns()
        )

    def outcome(self, state: RingState) -> RollbackOutcome | None:
        return self._find(self._read(state))

    def wait_for_swap(self, state: RingState) -> RollbackOutcome | None:
        def find_swap(report: WorkerReport) -> RollbackOutcome | None:
            outcome = self._find(report)
            return None if outcome is None or outcome.refusal else outcome

        return find_swap(self._poll(state, find_swap, REPORT_SECONDS if self.has_reported else 0))

    def _find(self, report: WorkerReport) -> RollbackOutcome | None:
        outcomes = report.rollbacks.outcomes if report.rollbacks else ()
        own = (it for it in outcomes if it.vnode == self._vnode and it.token >= self._lowest_token)
        return next(own, None)

    def _poll(
        self, state: RingState, is_reached: Callable[[WorkerReport], object], seconds: float
    ) -> WorkerReport:
        is_running = self.name in state.processes
        return poll(lambda: self._read(state), is_reached, seconds if is_running else 0)

    def _read(self, state: RingState) -> WorkerReport:
        if (process := state.processes.get(self.name)) is not None:
            prefix = ring_reports_prefix(state.name)
            with suppress(UringError):
                items = self._client.keys(report_key(prefix, process.lease))
                report = decode_reports(prefix, items).get(process.lease, WorkerReport())
                self.sequence = report.backup.sequence if report.backup else self.sequence
                return report
        return WorkerReport()
