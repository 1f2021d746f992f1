"""Finds the vnodes that need no pass, because nothing has changed since their last one.

A pass compares a vnode's files with its manifest, which it must first read from the backup.  A
*fingerprint* is much cheaper: it only hashes the names, sizes and timestamps of the files, and a
version of the vnode's backup.  If a pass has found nothing to do, and the fingerprint was the same
before and after it, the vnode is *idle* for as long as it has that fingerprint.

A fingerprint covers all that a pass would use to notice a change, so it misses nothing that a pass
would find.  inotify would cost even less, but it reports no writes through mmap, through a hard
link elsewhere, or from another machine, and macOS lacks it.
"""

import hashlib
import marshal
import os
import stat
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from attrs import define, field

from uring.client.ring_files.backups.child_process.capture import SETTLED_SECONDS
from uring.client.ring_files.backups.child_process.manifests import OwnedVnode
from uring.client.ring_files.backups.child_process.sqlite_copies import read_log_version
from uring.client.ring_files.backups.shared.format import Manifest, manifest_name
from uring.client.ring_files.backups.shared.options import matches
from uring.client.ring_files.backups.shared.stores import Store
from uring.client.ring_files.folders.files import version_of

IDLE_SECONDS_MAX = 3600
"""How often even an idle vnode gets a pass, in case a disk has silently damaged its manifest."""
_MARSHAL_VERSION = 2  # in later versions, equal values can give different bytes


class _Unsettled(Exception):
    """Raised if timestamps cannot prove that a vnode is unchanged, as when they are too recent."""


class Settings(NamedTuple):
    """The inputs of a pass, apart from the files and the backup."""

    exclude: tuple[str, ...]
    mapped: list[str]
    adopted_at: float


@define(eq=False)
class IdleCheck:
    """Tells whether a vnode has changed since its last pass, by a hash of its files' statuses."""

    _folder: str
    _vnode: int
    _owned: OwnedVnode
    _store: Store
    _heartbeat: Callable[[], None]
    number: int = field(default=0, init=False)
    """The number of the vnode's newest manifest, as of its last pass."""
    _fingerprint: bytes | None = field(default=None, init=False)
    _idle_until: float = field(default=0.0, init=False)
    """Until when the vnode needs no pass if its files stay unchanged, in monotonic time."""

    def is_idle(self, settings: Settings) -> bool:
        """Return whether the vnode is unchanged since its last pass, and so needs no new one."""
        fingerprint = self._take_fingerprint(settings)
        if fingerprint != self._fingerprint:
            self._fingerprint = fingerprint
            self._idle_until = 0
        return time.monotonic() < self._idle_until and not self._owned.needs_pruning

    def begin_pass(self) -> None:
        self._idle_until = 0

    def end_pass(self, manifest: Manifest, is_new: bool, settings: Settings) -> None:
        """Let later rounds skip the vnode if this pass has found nothing to do."""
        self.number = manifest.number
        # Later passes must still check such a database, or replace its patches with whole chunks.
        has_work = any(it.checked_at or it.patches for it in manifest.entries.values())
        if is_new or manifest.stale or has_work or self._fingerprint is None:
            return
        # Otherwise, the pass may have seen other files than the fingerprint describes.
        if self._take_fingerprint(settings) == self._fingerprint:
            self._idle_until = time.monotonic() + IDLE_SECONDS_MAX

    def _take_fingerprint(self, settings: Settings) -> bytes | None:
        """Return a hash of the statuses of the vnode's files and backup, or None if unreliable."""
        settled_at = time.time() - SETTLED_SECONDS
        try:
            backup = self._describe_backup(settled_at)
            files = self._describe_files(settings.exclude, settled_at)
        except OSError, _Unsettled:  # a pass reports the error, if it lasts
            return None
        return hashlib.sha256(marshal.dumps((*settings, backup, files), _MARSHAL_VERSION)).digest()

    def _describe_backup(self, settled_at: float) -> Any:
        """Return a value that changes whenever the vnode's files in the backup do."""
        if self._store.is_remote:  # a pass would use the cached listing, too
            if not self._owned.cache.is_valid:
                raise _Unsettled
            return self._owned.cache.expires_at
        folder = self._store.path_of(str(self._vnode))
        paths = folder, f"{folder}/{manifest_name(self.number)}"
        return [_settled_version(os.stat(path), settled_at) for path in paths]

    def _describe_files(self, exclude: Sequence[str], settled_at: float) -> list[Any]:
        found: list[Any] = []
        pending = [""]
        while pending:
            name = pending.pop()
            path = self._folder + name
            self._heartbeat()
            try:
                status = os.lstat(path)
            except FileNotFoundError:
                if name:
                    raise
                break  # an empty vnode needs no folder
            found += name, status.st_mode, _settled_version(status, settled_at)
            if stat.S_ISDIR(status.st_mode):
                names = [f"{name}/{each}" for each in sorted(os.listdir(path))]
                pending += (it for it in names if not (exclude and matches(it[1:], exclude)))
            elif name.endswith("-wal") and status.st_size:
                found.append(read_log_version(path.removesuffix("-wal")))
        return found


def _settled_version(status: os.stat_result, settled_at: float) -> tuple[int, ...]:
    if status.st_ctime >= settled_at:
        raise _Unsettled
    return version_of(status)
