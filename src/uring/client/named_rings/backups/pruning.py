"""Deletes the manifests and chunks that a vnode's backup no longer needs.

Any process can prune at any time.  A later manifest uses only the chunks of the newest one, and
chunks with higher numbers.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import groupby, pairwise
from typing import NamedTuple

from uring.client.named_rings.backups.folder import Listed, VnodeFolder
from uring.client.named_rings.backups.live_files import Heartbeat
from uring.client.named_rings.backups.records import Owner
from uring.client.named_rings.directory.state_file import sync_directory
from uring.client.named_rings.errors import DamagedBackup

TENURE_KEEP_SECONDS = 30 * 86_400
"""How long a tenure's last manifest stays at least, because the next may have begun by mistake."""
_HOUR_SECONDS = 3600


class _Summary(NamedTuple):
    number: int
    owner: Owner
    time: float
    owned_since: float
    files: int

    @property
    def period(self) -> tuple[Owner, float, float]:
        return self.owner, self.owned_since, self.time // _HOUR_SECONDS


def prune(folder: VnodeFolder, keep: float, now: float, heartbeat: Heartbeat) -> float:
    """Return the time at which the next manifest expires."""
    listed = folder.list()
    summaries = []
    for number in listed.manifests:
        summaries.append(_summarize(folder, number))
        heartbeat()
    kept = {number: expiry for number, expiry in _expiries(summaries, keep) if expiry > now}
    unused = {name for name, number in listed.chunks.items() if number <= listed.newest}
    for number in kept:
        unused -= _chunks_of(folder, listed, number)
        heartbeat()

    def delete(names: Iterable[str]) -> None:
        for name in names:
            with suppress(FileNotFoundError):
                os.unlink(os.path.join(folder.path, name))
            heartbeat()

    # A paused worker could publish what it has staged under a number that is about to be free.
    delete(name for name, number in folder.list().staged.items() if number <= listed.newest)
    delete(folder.manifest_path(number) for number in listed.manifests if number not in kept)
    if unused:
        sync_directory(folder.path)  # a power cut must not bring back a manifest without its chunks
        delete(unused)
    return min(kept.values(), default=math.inf)


def _expiries(summaries: Sequence[_Summary], keep: float) -> Iterator[tuple[int, float]]:
    """Yield the manifests that are worth keeping, and until when.

    A manifest's age counts from its replacement, so that an idle vnode's state stays, too.
    """
    # Otherwise, a deletion by mistake would soon take everything from the same hour with it.
    fullest = {
        max(group, key=lambda each: (each.files, each.number))
        for _, group in groupby(summaries, lambda each: each.period)
    }
    for summary, later in pairwise(summaries):
        if summary.owned_since != later.owned_since:
            yield summary.number, later.owned_since + max(keep, TENURE_KEEP_SECONDS)
        elif summary.period != later.period or summary in fullest:
            yield summary.number, later.time + keep
    for newest in summaries[-1:]:
        yield newest.number, math.inf


def _summarize(folder: VnodeFolder, number: int) -> _Summary:
    try:
        found = folder.read_manifest(number)
    except DamagedBackup:
        # It counts as a tenure of its own, in case somebody can repair it.
        time = os.path.getmtime(folder.manifest_path(number))
        return _Summary(number, Owner("", 0, 0), time, time, 0)
    return _Summary(number, found.owner, found.time, found.owned_since, len(found.files))


def _chunks_of(folder: VnodeFolder, listed: Listed, number: int) -> set[str]:
    try:
        return folder.read_manifest(number).chunks
    except DamagedBackup:
        return {name for name, first in listed.chunks.items() if first <= number}
