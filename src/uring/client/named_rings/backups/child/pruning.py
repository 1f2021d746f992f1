"""Deletes the manifests and chunks that a vnode's backup no longer needs.

Any process can prune at any time.  A later manifest uses only the chunks of the newest one, and
chunks with higher numbers.  So the manifests that use a chunk are consecutive, and the first kept
manifest from the chunk's own number on decides whether it is needed.
"""

from __future__ import annotations

import math
import os
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import groupby, pairwise
from typing import NamedTuple

from uring.client.named_rings.backups.child.backup_clock import BackupClock
from uring.client.named_rings.backups.child.scratch import Heartbeat
from uring.client.named_rings.backups.layout import Listed, VnodeFolder
from uring.client.named_rings.backups.records import Owner
from uring.client.named_rings.errors import DamagedBackup
from uring.utils.system.durable_files import sync_directory

TENURE_KEEP_SECONDS = 30 * 86_400
"""How long a tenure's last manifest stays at least, because the next may have begun by mistake."""
NEWEST_KEPT = 5
_HOUR_SECONDS = 3600
RECENT_PERIODS = {60: 600, 600: _HOUR_SECONDS}
"""For how many seconds the last manifest of a period stays, by the period's length."""


class _Summary(NamedTuple):
    number: int
    owner: Owner
    time: float
    lag: float
    owned_since: float
    files: int
    is_complete: bool

    @property
    def period(self) -> tuple[Owner, float, float]:
        return self.owner, self.owned_since, self.time // _HOUR_SECONDS


class Pruner:
    """Remembers what it has read, so that the cost of a pass does not grow with the kept states."""

    def __init__(
        self, folder: VnodeFolder, keep: float, clock: BackupClock, heartbeat: Heartbeat
    ) -> None:
        self._folder = folder
        self._keep = keep
        self._clock = clock
        self._heartbeat = heartbeat
        self.forget()

    def forget(self) -> None:
        self._due_at = -math.inf
        self._summaries: dict[int, _Summary] = {}
        self._swept: set[tuple[int, int]] = set()
        """The pairs of neighbouring kept manifests that have no unused chunks between them."""

    @property
    def is_due(self) -> bool:
        return self._clock.now() >= self._due_at

    def note_manifest(self, number: int) -> None:
        """Call it before publishing."""
        self._due_at = -math.inf
        if number <= max(self._summaries, default=0):  # somebody has deleted manifests
            self.forget()

    def prune(self) -> None:
        """Raises OSError."""
        folder = self._folder
        listed = folder.list()
        known = self._summaries
        self._summaries = {it: known.get(it) or self._summarize(it) for it in listed.manifests}
        kept = {number: seconds for number, seconds in self._seconds_left() if seconds > 0}
        gaps = list(pairwise([0, *kept]))
        unused = self._find_unused(listed, gaps)
        # A paused worker could publish what it has staged under a number that is about to be free.
        staged = [name for name, number in folder.list().staged.items() if number <= listed.newest]
        expired = [folder.manifest_path(it) for it in listed.manifests if it not in kept]
        folder.delete([*staged, *expired], self._heartbeat)
        if unused:
            sync_directory(folder.path)  # or a power cut could bring back a manifest that uses them
            folder.delete(unused, self._heartbeat)
        self._swept = set(gaps)
        self._due_at = self._clock.now() + min(kept.values(), default=math.inf)

    def _seconds_left(self) -> Iterator[tuple[int, float]]:
        """A manifest's age counts from its replacement, so that an idle vnode's state stays."""
        summaries = list(self._summaries.values())
        keep = self._keep
        # Otherwise, a deletion by mistake would soon take everything from the same hour with it.
        valuable = {
            max(group, key=lambda each: (each.files, each.number))
            for _, group in groupby(summaries, lambda each: each.period)
        }
        # In the later ones, the databases have moved on without some of their files.
        valuable.update([each for each in summaries if each.is_complete][-1:])
        for summary, later in pairwise(summaries):
            is_recent = summary.number > summaries[-1].number - NEWEST_KEPT
            replaced_at = later.time
            if summary.owned_since != later.owned_since:
                lifetime = max(keep, TENURE_KEEP_SECONDS)
                replaced_at = later.owned_since
            elif is_recent or summary.period != later.period or summary in valuable:
                lifetime = keep
            else:
                lifetime = min(keep, _lifetime_within_hour(summary, later))
            yield summary.number, lifetime - self._clock.age_of(replaced_at, later.lag)
        for newest in summaries[-1:]:
            yield newest.number, math.inf

    def _summarize(self, number: int) -> _Summary:
        self._heartbeat()
        try:
            found = self._folder.read_manifest(number)
        except DamagedBackup:
            # It counts as a tenure of its own, in case somebody can repair it.
            time = os.path.getmtime(self._folder.manifest_path(number))
            return _Summary(number, Owner("", 0, 0), time, 0, time, 0, is_complete=False)
        files = len(found.files)
        return _Summary(
            number, found.owner, found.time, found.lag, found.owned_since, files, not found.stale
        )

    def _find_unused(self, listed: Listed, gaps: Sequence[tuple[int, int]]) -> set[str]:
        kept = [later for _, later in gaps]
        candidates: dict[int, set[str]] = {}
        for name, number in listed.chunks.items():
            index = bisect_left(kept, number)
            if index < len(kept) and gaps[index] not in self._swept:
                candidates.setdefault(kept[index], set()).add(name)
        unused: set[str] = set()
        for number, names in candidates.items():
            with suppress(DamagedBackup):  # it could use any of them
                unused |= names - self._folder.read_manifest(number).chunks
            self._heartbeat()
        return unused


def _lifetime_within_hour(summary: _Summary, later: _Summary) -> float:
    ended = (each for each in RECENT_PERIODS if summary.time // each != later.time // each)
    return max((RECENT_PERIODS[each] for each in ended), default=0)
