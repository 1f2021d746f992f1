"""Tells whether anybody still writes to a backup."""

from __future__ import annotations

import hashlib
from collections.abc import Collection

from msgspec.structs import asdict

from uring.client.named_rings.backups.layout import BackupFolder, VnodeFolder
from uring.client.named_rings.backups.reading.history import read_states
from uring.client.named_rings.backups.records import Manifest, Progress, seal

SILENT_SECONDS = 60.0
SILENT_INTERVALS = 3


def activity_of(backup: BackupFolder, progress: Collection[Progress]) -> str:
    """Return a text that changes in each round of each worker.  No clocks need to agree."""
    header = backup.header
    parts = [header.id.encode(), header.cluster.encode(), *sorted(map(_without_number, progress))]
    return hashlib.sha256(b"".join(parts)).hexdigest()


def _without_number(progress: Progress) -> bytes:
    """A restore stores the hash for a worker, and either one can be of 0.15.1."""
    fields = asdict(progress)
    del fields["sequence"]
    return seal(fields)


def silence_needed(
    backup: BackupFolder, progress: Collection[Progress], usual_interval: float
) -> float:
    """Return the seconds without activity after which nobody uses the backup.

    A progress file outlives its worker, so only those who have last backed up some vnode count.
    """
    waits = {
        each.worker: max(SILENT_SECONDS, SILENT_INTERVALS * (each.interval or usual_interval))
        for each in progress
    }
    if len(set(waits.values())) > 1:  # otherwise, reading every vnode would change nothing
        vnodes = map(backup.vnode, range(backup.header.size))
        writers = set(backup.store.tasks.map(_last_writer, vnodes))
        if None not in writers:
            waits = {worker: wait for worker, wait in waits.items() if worker in writers}
    return max(waits.values(), default=SILENT_SECONDS)


def _last_writer(folder: VnodeFolder) -> str | None:
    """Return None if it could be anybody.

    The progress files cannot tell, because they lack incomplete passes, and clocks can differ.
    """
    newest = next(read_states(folder), None)
    return newest.owner.worker if isinstance(newest, Manifest) else None
