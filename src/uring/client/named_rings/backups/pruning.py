"""Deletes the manifests and chunks that a vnode's backup no longer needs.

Any process can prune at any time.  A later manifest uses only the chunks of the newest one, and
chunks with higher numbers.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterable
from contextlib import suppress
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
    owner: Owner
    time: float
    owned_since: float
    chunks: set[str]


def prune(folder: VnodeFolder, keep: float, now: float, heartbeat: Heartbeat) -> float:
    """Return the time at which the next manifest expires."""
    listed = folder.list()
    if not listed.manifests:
        return math.inf
    later = _summarize(folder, listed, listed.newest)
    used = set(later.chunks)
    expired = []
    next_expiry = math.inf
    for number in reversed(listed.manifests[:-1]):
        summary = _summarize(folder, listed, number)
        expiry = _expiry(summary, later, keep)
        if expiry <= now:
            expired.append(folder.manifest_path(number))
        else:
            used |= summary.chunks
            next_expiry = min(next_expiry, expiry)
        later = summary
        heartbeat()

    def delete(names: Iterable[str]) -> None:
        for name in names:
            with suppress(FileNotFoundError):
                os.unlink(os.path.join(folder.path, name))
            heartbeat()

    # A paused worker could publish what it has staged under a number that is about to be free.
    delete(name for name, number in folder.list().staged.items() if number <= listed.newest)
    delete(expired)
    unused = [
        it for it, number in listed.chunks.items() if number <= listed.newest and it not in used
    ]
    if unused:
        sync_directory(folder.path)  # a power cut must not bring back a manifest without its chunks
        delete(unused)
    return next_expiry


def _expiry(summary: _Summary, later: _Summary, keep: float) -> float:
    """A manifest's age counts from its replacement, so that an idle vnode's state stays, too."""
    if summary.owned_since != later.owned_since:
        return later.owned_since + max(keep, TENURE_KEEP_SECONDS)
    is_same_hour = summary.time // _HOUR_SECONDS == later.time // _HOUR_SECONDS
    if summary.owner == later.owner and is_same_hour:
        return -math.inf
    return later.time + keep


def _summarize(folder: VnodeFolder, listed: Listed, number: int) -> _Summary:
    try:
        manifest = folder.read_manifest(number)
    except DamagedBackup:
        # It counts as a tenure of its own that uses every chunk, in case somebody can repair it.
        time = os.path.getmtime(folder.manifest_path(number))
        chunks = {name for name, first in listed.chunks.items() if first <= number}
        return _Summary(Owner("", 0, 0), time, time, chunks)
    return _Summary(manifest.owner, manifest.time, manifest.owned_since, manifest.chunks)
