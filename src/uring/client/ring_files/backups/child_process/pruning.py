"""Deletes the manifests and chunks that a vnode's backup no longer needs.

Any process can prune at any time, because a new manifest uses only new chunks and those of its
predecessor.  So the manifests that use a chunk are consecutive, from the one that stored it on. The
chunk is needed only if the first kept manifest from there on uses it.

In a bucket, a delayed duplicate PUT could bring a deleted manifest back without its chunks.  So an
expired manifest is first *retired*: it is deleted only once the newest no longer lists it.
"""

import math
import time
from bisect import bisect_left
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import groupby, pairwise
from typing import NamedTuple

from uring.client.named_rings.errors import DamagedBackup
from uring.client.ring_files.backups.shared.format import (
    BackupFolder,
    Listed,
    Owner,
    Progress,
    VnodeFolder,
    manifest_name,
)
from uring.client.ring_files.backups.shared.restoring import last_writer

TENURE_KEEP_SECONDS = 30 * 86_400
"""How long a tenure's last state is kept, in case the next tenure began with files missing."""
NEWEST_KEPT = 5
DAYS_KEPT = 7
"""For how many days each day's last state is kept, unless ``backup_keep`` is set."""
_HOUR_SECONDS = 3600
_DAY_SECONDS = 86_400
RECENT_PERIODS = {60: 600, 600: _HOUR_SECONDS}
"""How long recent states are kept.  Each item maps a period's length to the seconds for which the
last state of each such period stays in the backup."""


class _Summary(NamedTuple):
    number: int
    owner: Owner
    time: float
    lag: float
    owned_since: float
    files: int
    is_complete: bool
    names_predecessors: bool = False
    checked_at: frozenset[float] = frozenset()
    """For the databases that this state has not checked, the times of their last checked states."""
    is_renewal: bool = False

    @property
    def period(self) -> tuple[Owner, float, float]:
        return self.owner, self.owned_since, self.time // _HOUR_SECONDS


class Pruner:
    """Prunes one vnode.  It caches the manifests that it has read, to read each only once.

    :meth:`prune` can run in another thread, so the other methods only set flags.
    """

    def __init__(self, folder: VnodeFolder, keep: float | None, clock: BackupClock) -> None:
        self.retired: frozenset[int] = frozenset()
        self._folder = folder
        self._keep = _DAY_SECONDS if keep is None else keep
        self._days = DAYS_KEPT if keep is None else 0
        self._clock = clock
        self._due_at = -math.inf
        self._has_new_manifest = False
        self._is_outdated = False
        self._summaries: dict[int, _Summary] = {}
        self._swept: set[tuple[int, int]] = set()
        """The pairs of consecutive kept manifests whose expired states in between are deleted,
        including their chunks, so that the next pruning can skip them."""

    @property
    def is_due(self) -> bool:
        return self._has_new_manifest or self._is_outdated or self._clock.now() >= self._due_at

    def forget(self) -> None:
        self._is_outdated = True
        self.retired = frozenset()

    def note_manifest(self, number: int) -> None:
        """Note that the manifest ``number`` is about to be published, which makes pruning due."""
        self._has_new_manifest = True
        if number <= max(self._summaries, default=0):  # somebody has deleted manifests
            self.forget()

    def prune(self, days_max: int = DAYS_KEPT) -> bool:
        """Delete the vnode's expired states, and keep daily ones for at most ``days_max`` days.

        Return whether that limit made any expire early.  Raises BackupError or OSError, and
        FileNotFoundError if another process pruned them first.
        """
        folder = self._folder
        self._due_at = -math.inf
        self._has_new_manifest = False
        if self._is_outdated:
            self._is_outdated = False
            self._summaries = {}
            self._swept = set()
        if not (newest := folder.list().newest):
            return False
        folder.sync()  # the last child may have died before syncing its manifest
        listed, named = self._read_history(newest)
        unexpired = self._find_unexpired(min(days_max, self._days))
        given_up: set[int] = set()
        if days_max < self._days:
            given_up = self._find_unexpired(self._days).keys() - unexpired.keys()
        # A full bucket takes no manifest that would retire them, and their PUTs are a day old.
        protected = set(named) - given_up if folder.store.has_late_writes else ()
        kept = [number for number in self._summaries if number in unexpired or number in protected]
        self.retired = frozenset(kept).difference(unexpired)
        gaps = list(pairwise([0, *kept]))
        unused = self._find_unused(listed, gaps)
        # A paused worker could publish what it has staged under a number that is about to be free.
        staged = [name for name, number in listed.staged.items() if number <= newest]
        expired = [manifest_name(it) for it in listed.manifests if it < newest and it not in kept]
        folder.delete([*staged, *expired])
        if unused:
            folder.sync()  # or a power cut could bring back a manifest that uses them
            folder.delete(unused)
        self._swept = set(gaps)
        self._due_at = self._clock.now() + min(unexpired.values())
        return bool(given_up)

    def _read_history(self, newest: int) -> tuple[Listed, Collection[int]]:
        """Cache a summary of each manifest up to ``newest``, except the strays.

        Return the vnode's listing, and the numbers of the newest listed manifest's predecessors.
        """
        folder = self._folder
        last = self._summary_of(newest)
        # Only a listing that begins after a manifest's creation has all of its predecessors.
        listed = folder.list()
        earlier = [number for number in listed.manifests if number < newest]
        summaries = [*folder.store.transfers.map(self._summary_of, earlier), last]
        named: Collection[int] = ()
        if last.names_predecessors:
            latest = folder.read_manifest(listed.newest)
            named = latest.predecessors or ()
            # A damaged manifest has no owner, and its time is only an estimate.
            summaries = [
                it for it in summaries if latest.follows(it.number, it.time) or not it.owner.worker
            ]
        if last not in summaries or newest not in listed.manifests:
            raise self._overtaken()
        self._summaries = {each.number: each for each in summaries}
        return listed, named

    def _overtaken(self) -> FileNotFoundError:
        self.forget()
        return FileNotFoundError()

    def _find_unexpired(self, days: int) -> dict[int, float]:
        left = self._keeping_checked(dict(self._seconds_left(days)))
        return {number: seconds for number, seconds in left.items() if seconds > 0}

    def _seconds_left(self, days: int) -> Iterator[tuple[int, float]]:
        """Yield each manifest's number and its seconds until expiry.  The newest never expires."""
        summaries = list(self._summaries.values())
        keep = self._keep
        # Keep each hour's state with the most files, in case some were deleted by mistake.
        valuable = {
            max(group, key=lambda each: (each.files, each.number))
            for _, group in groupby(summaries, lambda each: each.period)
        }
        # Keep the last complete state.  In later ones, databases may refer to stale files.
        valuable.update([each for each in summaries if each.is_complete][-1:])
        # Manifests that only replace patches must not displace the state from before a mistake.
        recent = [each.number for each in summaries if not each.is_renewal][-NEWEST_KEPT:]
        for summary, later in pairwise(summaries):
            is_recent = summary.number in recent
            replaced_at = later.time
            if summary.owned_since != later.owned_since:
                lifetime = max(keep, TENURE_KEEP_SECONDS)
                replaced_at = later.owned_since
            elif summary.time // _DAY_SECONDS != later.time // _DAY_SECONDS:
                lifetime = max(keep, days * _DAY_SECONDS)
            elif is_recent or summary.period != later.period or summary in valuable:
                lifetime = keep
            else:
                lifetime = min(keep, _lifetime_within_hour(summary, later))
            yield summary.number, lifetime - self._clock.age_of(replaced_at, later.lag)
        for newest in summaries[-1:]:
            yield newest.number, math.inf

    def _keeping_checked(self, left: dict[int, float]) -> dict[int, float]:
        """Extend ``left``, each state's seconds until expiry, for states with checked databases.

        A tenure's last state may be damaged unnoticed, so its last checked one is kept as long.
        """
        summaries = self._summaries.values()
        by_moment = {max(each.time, each.owned_since): each.number for each in summaries}
        for _, (*_, last) in groupby(summaries, lambda each: each.owned_since):
            for moment in last.checked_at & by_moment.keys():
                number = by_moment[moment]
                left[number] = max(left[number], left[last.number])
        return left

    def _summary_of(self, number: int) -> _Summary:
        if number in self._summaries:
            return self._summaries[number]
        try:
            found = self._folder.read_manifest(number)
        except DamagedBackup:
            # It counts as a tenure of its own, in case somebody can repair it.
            time = self._folder.stored_at(number)
            return _Summary(number, Owner("", 0, 0), time, 0, time, 0, is_complete=False)
        return _Summary(
            number,
            found.owner,
            found.time,
            found.lag,
            found.owned_since,
            len(found.files),
            is_complete=not found.stale,
            names_predecessors=found.predecessors is not None,
            checked_at=frozenset(it.checked_at for it in found.entries.values() if it.checked_at),
            is_renewal=found.is_renewal,
        )

    def _find_unused(self, listed: Listed, gaps: Sequence[tuple[int, int]]) -> set[str]:
        kept = [later for _, later in gaps]
        candidates: dict[int, set[str]] = {}
        for name, number in listed.chunks.items():
            index = bisect_left(kept, number)
            if index < len(kept) and gaps[index] not in self._swept:
                candidates.setdefault(kept[index], set()).add(name)

        def unused_by(number: int) -> set[str]:
            try:
                manifest = self._folder.read_manifest(number)
            except DamagedBackup:  # it could use any of them
                return set()
            if manifest.time != self._summaries[number].time:  # a stray has taken its place
                raise self._overtaken()
            return candidates[number] - manifest.chunks

        return set[str]().union(*self._folder.store.transfers.map(unused_by, candidates))


def _lifetime_within_hour(summary: _Summary, later: _Summary) -> float:
    ended = (each for each in RECENT_PERIODS if summary.time // each != later.time // each)
    return max((RECENT_PERIODS[each] for each in ended), default=0)


def give_up_oldest_day(backup: BackupFolder, clock: BackupClock) -> bool:
    """Free space in a full backup by pruning the oldest day.  Return whether that deleted any.

    Each day's last state is normally kept for a week.  This shortens that time for all workers'
    vnodes, except those of a worker that has a ``backup_keep``.
    """
    workers = {each.worker for each in backup.read_progress()[0] if each.keeps_days}
    folders = map(backup.vnode, range(backup.header.size if workers else 0))
    pruners = [Pruner(each, None, clock) for each in folders if last_writer(each) in workers]
    for days in reversed(range(1, DAYS_KEPT)):
        has_deleted = False
        for pruner in pruners:
            with suppress(FileNotFoundError):  # its owner is pruning it
                has_deleted |= pruner.prune(days)
        if has_deleted:
            return True
    return False


# -- the backup's clock ----------------------------------------------------------------------------
#
# Earlier states expire by this clock, so that a wrong system clock cannot delete them.


class BackupClock:
    """The clock by which states expire.  It stands still while no worker is running.

    It starts at the Unix time of the backup's creation.  Manifests and progress records store its
    *lag* behind Unix time.
    """

    def __init__(self, progress: Collection[Progress]) -> None:
        # If no stored record has a reading, the clock continues from the last pass.
        passes = (each.began for worker in progress for each in worker.passes.values())
        start = min(time.time(), max(passes, default=time.time()))
        self._offset = max(_readings(progress), default=start) - time.monotonic()

    def catch_up(self, progress: Collection[Progress]) -> None:
        """Advance the clock by which states expire, if any worker's progress record is ahead."""
        # That happens after this machine was suspended.
        self._offset += max([0.0, *(each - self.now() for each in _readings(progress))])

    def now(self) -> float:
        return time.monotonic() + self._offset

    def lag(self) -> float:
        return time.time() - self.now()

    def age_of(self, unix_time: float, lag: float) -> float:
        """Return the age of a state from ``unix_time``, when this clock was ``lag`` behind."""
        age = max(0.0, self.now() - (unix_time - lag))
        unix_age = time.time() - unix_time
        return age if unix_age < 0 else min(age, unix_age)


def _readings(progress: Collection[Progress]) -> list[float]:
    return [each.time - each.lag for each in progress if each.has_clock]
