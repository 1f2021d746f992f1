"""Holds a move back until its target writes to the same backup as the vnode's current owner.

Otherwise, the vnode's writes after the move would be missing from that backup.  While a backup is
unreachable, a worker counts as writing to the one that its directory remembers.
"""

import math
from collections.abc import Callable
from contextlib import suppress

from uring.client.named_rings.resources import Resources, Session
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.worker_reports import WorkerReport
from uring.errors import UringError

POLL_SECONDS = 0.1
SLOW_POLL_SECONDS = 1.0
START_SECONDS = 10.0
"""How long a move can wait for its target to open the backup before it counts as stuck."""


def writes_to(report: WorkerReport | None, backup: str) -> bool:
    found = None if report is None else report.backup
    if found is None or found.conflict is not None:
        return False
    if found.id or found.remembered_id is not None:
        return backup == (found.id or found.remembered_id)
    # During an outage, a worker of 0.20.0 shows only that it has written to a backup.
    return found.sequence > 0


class Receivers:
    """Tells which workers may receive this worker's vnodes: those with the same backup.

    :param get_backup: Returns this worker's backup's ID, "" if it has none, or None if unknown.
    """

    def __init__(self, resources: Resources, get_backup: Callable[[], str | None]) -> None:
        self._resources = resources
        self._get_backup = get_backup
        self._problems = resources.problems(STUCK_HANDOFF, "stuck")
        self._confirmed: dict[int, str] = {}
        """The ID of the backup that each move's target has reported, by the target's lease."""
        self._waiting_since: dict[int, float] = {}
        self._read_at = -math.inf

    def may_receive(self, lease: int) -> bool:
        backup = self._get_backup()
        return backup == "" or (backup is not None and self._confirmed.get(lease) == backup)

    @property
    def poll_seconds(self) -> float:
        if not self._waiting_since:
            return math.inf
        waited = self._resources.runtime.seconds() - max(self._waiting_since.values())
        return POLL_SECONDS if waited < START_SECONDS else SLOW_POLL_SECONDS

    async def review(self, session: Session) -> None:
        """Check whether the workers to which vnodes are due to move use this worker's backup."""
        now = self._resources.runtime.seconds()
        targets = _find_targets(session)
        self._confirmed = {it: self._confirmed[it] for it in targets if it in self._confirmed}
        waiting = [lease for lease in targets if not self.may_receive(lease)]
        for lease in self._waiting_since.keys() - waiting:
            self._problems.resolve(lease)
        self._waiting_since = {lease: self._waiting_since.get(lease, now) for lease in waiting}
        if now >= self._read_at + self.poll_seconds / 2 and waiting:
            self._read_at = now
            with suppress(UringError):  # the next review tries again
                for lease in waiting:
                    await self._check(lease, targets[lease])

    def withdraw_problems(self) -> None:
        for lease in self._waiting_since:
            self._problems.resolve(lease)

    async def _check(self, lease: int, target: str) -> None:
        resources = self._resources
        report = await resources.reports.read(lease)
        if not (backup := self._get_backup()):
            return
        if writes_to(report, backup):
            self._confirmed[lease] = backup
            resources.changes.notify()
        elif resources.runtime.seconds() >= self._waiting_since[lease] + START_SECONDS:
            self._problems.report(
                lease,
                f"it keeps its vnodes, because their target {target!r} does not write to its "
                "backup.  Give the target the same backup=, and let it reach that.  To move them "
                "anyway, restart this worker without backup=.  If the target does not belong "
                f"here, run: {ring_command('remove', resources.ring, target)}",
            )


def _find_targets(session: Session) -> dict[int, str]:
    """Return the running workers to which this one's vnodes are due to move, by their leases."""
    state = session.state
    if not state.pending:
        return {}
    slots = {vnode.target for _, vnode in state.record.runs if vnode.owner == session.slot}
    names = {state.names.get(slot) for slot in slots - {session.slot}}
    return {process.lease: name for name, process in state.processes.items() if name in names}
