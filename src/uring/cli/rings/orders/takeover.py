"""Gives a backup to this cluster's ring, once nobody else writes to it."""

import time
from collections.abc import Callable
from typing import NamedTuple

import click
from msgspec.structs import replace

from uring.cli.progress import progress_bar
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.shared.format import (
    BackupFolder,
    Header,
    read_header,
    write_header,
)
from uring.client.ring_files.backups.shared.options import INTERVAL_SECONDS
from uring.client.ring_files.backups.shared.restoring import activity_of, silence_needed
from uring.core.recipes.rings.state import RingState

POLL_SECONDS = 1.0


def belongs_to(header: Header, state: RingState | None) -> bool:
    if state is None or not header.lineages & state.lineages:
        return False
    # A backup may record no cluster.
    return (
        header.cluster == state.record.cluster if header.cluster else not state.record.predecessors
    )


class Activity(NamedTuple):
    """Hashes that change whenever such a worker makes a round."""

    survivors: str
    others: str


class Takeover:
    """The silence counts from this object's creation.  The methods raise BackupError.

    A worker that has survived its cluster keeps writing until it notices the new one, and then
    finishes its round.  At first, it looks like its namesake in a ring that still runs elsewhere.
    So its writes begin the silence again, and are refused only if they last as long as a silence.

    :param may_survive: Whether the worker with this name can be such a survivor.
    """

    def __init__(self, backup: BackupFolder, may_survive: Callable[[str], bool]) -> None:
        try:
            backup.store.check_publishing()
        except BackupError as error:
            raise BackupError(
                f"the backup must be given to this cluster, so run this as a user who can write "
                f"to it; nothing was changed.  {error}"
            ) from None
        self._backup = backup
        self._may_survive = may_survive
        self._activity = self._read_activity()
        self._seconds = silence_needed(backup, backup.read_progress()[0], INTERVAL_SECONDS)
        self._deadline = time.monotonic() + self._seconds

    def wait_for_silence(self, state: RingState | None) -> None:
        text = f"making sure for {self._seconds:,.0f} s that no other ring writes to this backup"
        click.echo(text, err=True)
        polls = round(max(0.0, self._deadline - time.monotonic()) / POLL_SECONDS)
        grace_deadline = time.monotonic() + self._seconds
        with progress_bar("waiting", polls) as advance:
            while not self._is_over(state, grace_deadline):
                time.sleep(POLL_SECONDS)
                advance(1)

    def finish(self, state: RingState) -> None:
        header = self._backup.header
        lineages = header.lineages if header.lineages & state.lineages else state.lineages
        taken = replace(header, lineages=lineages, cluster=state.record.cluster)
        write_header(self._backup.store, taken)

    def _is_over(self, state: RingState | None, grace_deadline: float) -> bool:
        now = time.monotonic()
        activity = self._read_activity()
        header = read_header(self._backup.store)
        if header is not None and belongs_to(header, state):  # a surviving worker was faster
            return True
        if activity.survivors != self._activity.survivors and now <= grace_deadline:
            self._activity = self._activity._replace(survivors=activity.survivors)
            self._deadline = time.monotonic() + self._seconds
        if (header, activity) != (self._backup.header, self._activity):
            raise BackupError(
                "a running ring still writes to this backup, so it is not lost; nothing was "
                "changed.  Stop its workers.  For a drill or for staging, use a copy of the backup"
            )
        return now >= self._deadline

    def _read_activity(self) -> Activity:
        progress = self._backup.read_progress()[0]
        survivors = [each for each in progress if self._may_survive(each.worker)]
        others = [each for each in progress if not self._may_survive(each.worker)]
        return Activity(activity_of(self._backup, survivors), activity_of(self._backup, others))
