"""Gives a backup to this cluster's ring, once nobody else writes to it."""

from __future__ import annotations

import time

import click
from msgspec.structs import replace

from uring.cli.progress import progress_bar
from uring.client.named_rings.backups.shared.format import (
    BackupFolder,
    Header,
    read_header,
    write_header,
)
from uring.client.named_rings.backups.shared.options import INTERVAL_SECONDS
from uring.client.named_rings.backups.shared.restoring import activity_of, silence_needed
from uring.client.named_rings.errors import BackupError
from uring.core.recipes.rings import RingState

POLL_SECONDS = 1.0


def belongs_to(header: Header, state: RingState | None) -> bool:
    if state is None or not header.lineages & state.lineages:
        return False
    # 0.13.0 records no cluster.
    return (
        header.cluster == state.record.cluster if header.cluster else not state.record.predecessors
    )


class Takeover:
    """The silence counts from this object's creation.  The methods raise BackupError.

    :param has_old_peers: Whether this ring's own workers write to the backup despite its claim, as
        those of 0.13.0 do.
    """

    def __init__(self, backup: BackupFolder, has_old_peers: bool) -> None:
        try:
            backup.store.check_publishing()
        except BackupError as error:
            raise BackupError(
                f"the backup must be given to this cluster, so run this as a user who can write "
                f"to it; nothing was changed.  {error}"
            ) from None
        self._backup = backup
        self._has_old_peers = has_old_peers
        self._activity = self._read_activity()
        self._seconds = silence_needed(backup, backup.read_progress()[0], INTERVAL_SECONDS)
        self._deadline = time.monotonic() + self._seconds

    def wait_for_silence(self, state: RingState | None) -> None:
        text = f"making sure for {self._seconds:,.0f} s that no other ring writes to this backup"
        click.echo(text, err=True)
        polls = round(max(0.0, self._deadline - time.monotonic()) / POLL_SECONDS)
        with progress_bar("waiting", polls) as advance:
            while not self._is_over(state):
                time.sleep(POLL_SECONDS)
                advance(1)

    def finish(self, state: RingState) -> None:
        header = self._backup.header
        lineages = header.lineages if header.lineages & state.lineages else state.lineages
        taken = replace(header, lineages=lineages, cluster=state.record.cluster)
        write_header(self._backup.store, taken)

    def _is_over(self, state: RingState | None) -> bool:
        is_late = time.monotonic() >= self._deadline
        activity = self._read_activity()
        header = read_header(self._backup.store)
        if header is not None and belongs_to(header, state):  # a surviving worker was faster
            return True
        if (header, activity) != (self._backup.header, self._activity):
            raise BackupError(
                "a running ring still writes to this backup, so it is not lost; nothing was "
                "changed.  Stop its workers.  For a drill or for staging, use a copy of the backup"
            )
        return is_late

    def _read_activity(self) -> str:
        progress = self._backup.read_progress()[0]
        foreign = [each for each in progress if not (self._has_old_peers and each.is_of_0_13)]
        return activity_of(self._backup, foreign)
