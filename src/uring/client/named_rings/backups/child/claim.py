"""Decides whether a cluster may take a backup over.

A restored copy of a cluster has the same ring as the original.  Only the backup's silence tells a
real recovery from a drill or a staging copy beside a running ring.
"""

from __future__ import annotations

import time

from uring.client.named_rings.backups.layout import BackupFolder
from uring.client.named_rings.backups.messages import Open
from uring.client.named_rings.backups.reading.silence import (
    SILENT_SECONDS,
    activity_of,
    silence_needed,
)
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.restored import Restored
from uring.client.named_rings.folders.tree import shown


class Claim:
    def __init__(self, root: str) -> None:
        self._root = root
        self._activity = ""
        self._silent_since = 0.0
        self._needed = 0.0
        self._needed_for = ""
        """The activity for which ``_needed`` was determined."""

    def check(self, backup: BackupFolder, request: Open, is_remembered: bool) -> None:
        """Raise BackupError unless this worker may claim a backup that is not its cluster's."""
        header = backup.header
        is_used_by_peers = header.id in request.peer_ids
        # 0.13.0 records no cluster.  In these cases, it must have been this one.
        if not header.cluster and (is_used_by_peers or not request.was_restored):
            return
        progress = backup.read_progress()[0]
        restored = Restored.read(self._root)
        # Files from a restore count only if they are the last thing that the backup has received.
        has_last_state = restored is not None and restored.activity == activity_of(backup, progress)
        if not (is_remembered or has_last_state):
            raise _refusal(
                backup,
                "if you have recovered from another copy of it, correct backup=.  Or, if that "
                "cluster is gone for good, run uring ring recover --from, or start a worker that "
                "still has its disk, or one with files from uring ring restore",
            )
        if is_used_by_peers:  # those of 0.13.0 ignore the claim, and would never be silent
            progress = [each for each in progress if not each.is_of_0_13]
        if (activity := activity_of(backup, progress)) != self._activity:
            self._activity = activity
            self._silent_since = time.monotonic()
        silent = time.monotonic() - self._silent_since
        # This can read every vnode, which is too costly for each round beside a running ring.
        if not self._needed_for or (silent >= SILENT_SECONDS and self._needed_for != activity):
            self._needed = silence_needed(backup, progress, request.interval)
            self._needed_for = activity
        if silent < (needed := self._needed):
            advice = f"this worker takes it over once nobody has written to it for {needed:,.0f} s"
            raise _refusal(backup, advice)


def _refusal(backup: BackupFolder, advice: str) -> BackupError:
    belongs = "belongs" if backup.header.cluster else "may belong"
    return BackupError(
        f"{shown(backup.path)} {belongs} to another cluster, as after a restore or a copy of the "
        f"cluster; {advice}.  For a drill or a staging copy, give backup= an empty folder or prefix"
    )
