"""Tells whether anybody still writes to a backup."""

from __future__ import annotations

import hashlib
from collections.abc import Collection

from uring.client.named_rings.backups.layout import BackupFolder
from uring.client.named_rings.backups.records import Progress, seal

SILENT_SECONDS = 60.0
SILENT_INTERVALS = 3


def activity_of(backup: BackupFolder, progress: Collection[Progress]) -> str:
    """Return a text that changes in each round of each worker.  No clocks need to agree."""
    header = backup.header
    parts = [header.id.encode(), header.cluster.encode(), *sorted(map(seal, progress))]
    return hashlib.sha256(b"".join(parts)).hexdigest()


def silence_needed(progress: Collection[Progress], usual_interval: float) -> float:
    """Return the seconds without activity after which nobody uses the backup."""
    interval = max((each.interval or usual_interval for each in progress), default=0)
    return max(SILENT_SECONDS, SILENT_INTERVALS * interval)
