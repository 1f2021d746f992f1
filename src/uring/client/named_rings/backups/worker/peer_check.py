"""Notices that two workers write to different copies of one backup, which have the same ID.

Each worker reports the sequence number of its last confirmed progress record.  In each round, it
also reads one peer's record, which must reach the number that this peer has reported.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from attrs import define

from uring.client.named_rings.backups.worker.status import PeerRecord
from uring.client.named_rings.resources import Resources
from uring.core.recipes.rings import Process
from uring.core.recipes.worker_reports import BackupConflict
from uring.errors import UringError

BEHIND_SECONDS = 120.0
"""How long a record may stay behind, as in the cache of a network file system."""
BEHIND_REPORTS = 2
"""A late PUT can put an earlier record back, until the peer writes again."""


@define
class _Awaited:
    peer: str
    sequence: int
    since: float
    latest: int
    """The number in the peer's latest report."""
    reports: int = 0
    """How many reports with higher numbers have followed."""


class PeerCheck:
    def __init__(self, resources: Resources) -> None:
        self.conflict: BackupConflict | None = None
        self._resources = resources
        self._turn = resources.name
        """The peers take turns in the order of their names, beginning after this worker's."""
        self._awaited: _Awaited | None = None

    @property
    def wanted(self) -> str:
        """The worker whose record the next round should read, or ""."""
        return "" if self._awaited is None else self._awaited.peer

    async def review(self, processes: Mapping[str, Process], found: PeerRecord) -> None:
        """Call it once after each round has opened the backup."""
        with suppress(UringError):  # the next round tries again
            if (awaited := self._awaited) is not None:
                reported = await self._reported(processes.get(awaited.peer), found.backup)
                if self._is_behind(awaited, found, reported):
                    return
            self._awaited = None
            self.conflict = None
            await self._turn_to_next_peer(processes, found.backup)

    def _is_behind(self, awaited: _Awaited, found: PeerRecord, reported: int) -> bool:
        if found.peer != awaited.peer:  # the round began before this peer's turn
            return True
        awaited.sequence = min(awaited.sequence, reported)  # it may have a new disk
        if found.sequence is None or found.sequence >= awaited.sequence:
            return False
        awaited.reports += reported > awaited.latest
        awaited.latest = reported
        if awaited.reports >= BEHIND_REPORTS and found.read_at >= awaited.since + BEHIND_SECONDS:
            self.conflict = _separate_copies(awaited.peer)
        return True

    async def _turn_to_next_peer(self, processes: Mapping[str, Process], backup: str) -> None:
        peers = sorted(processes.keys() - {self._resources.name})
        if not peers:
            return
        peer = self._turn = next((name for name in peers if name > self._turn), peers[0])
        if reported := await self._reported(processes[peer], backup):
            self._awaited = _Awaited(peer, reported, self._resources.runtime.seconds(), reported)

    async def _reported(self, process: Process | None, backup: str) -> int:
        """Return 0 unless the worker runs, uses a backup with this ID, and reports its numbers."""
        report = None if process is None else await self._resources.reports.read(process.lease)
        if report is None or report.backup is None or report.backup.id != backup:
            return 0
        return report.backup.sequence


def _separate_copies(peer: str) -> BackupConflict:
    return BackupConflict(
        f"it writes to another copy of the backup than the worker {peer!r}, so a recovery from "
        "either copy would return old data for some vnodes",
        (
            "choose one copy, give every worker that bucket or mount as its backup=, and restart "
            "those that you have changed.  They add whatever that copy lacks",
        ),
    )
