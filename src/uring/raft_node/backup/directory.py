"""A directory that keeps a node's newest backups.  All functions here do blocking I/O.

A backup is written to a hidden temporary file, synced, verified, and only then renamed.  Older
backups are deleted after the rename, so a crash never reduces the number of complete backups.
"""

from __future__ import annotations

import calendar
import errno
import glob
import os
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import mkstemp
from typing import BinaryIO

from attrs import define, field, frozen

from uring.raft_node.backup.backup_file import BackupReader, Manifest
from uring.utils.system.durable_files import sync, sync_directory

_STAMP = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"uring-(\w+)-node(\d+)-(\d{8}T\d{6}Z)-(\d+)\.backup")
_REMEDIES = {
    errno.EROFS: "mount it for writing",
    **dict.fromkeys((errno.EACCES, errno.EPERM), "let the node's user read and write it"),
}
ABANDONED_SECONDS = 3600.0
"""A temporary file that is unmodified for this many seconds is assumed to be left by a crash."""


class ArchiveError(Exception):
    """A backup could not be stored.  The message is a single line."""


@frozen(order=True)
class Kept:
    """A complete backup file.  Backups sort by log index, since timestamps may be wrong."""

    index: int
    taken: float
    """When the backup was taken, as a Unix timestamp."""
    name: str = field(order=False)
    bytes: int = field(order=False)


@frozen
class Archive:
    """One node's backups of one cluster.  Other files in the directory are left alone."""

    path: Path
    cluster: str
    """The cluster ID, in hexadecimal."""
    node: int
    keep: int
    """The number of backups to keep."""
    reserve: int
    """The number of bytes that must stay free on the file system."""

    @property
    def _prefix(self) -> str:
        return f"uring-{self.cluster[:8]}-node{self.node}-"

    def kept(self) -> list[Kept]:
        """Return this node's backups, oldest first.  Raise ArchiveError if listing them fails."""
        own = self.cluster[:8], self.node
        return sorted(kept for cluster, node, kept in self._scan() if (cluster, node) == own)

    def other_clusters(self) -> dict[str, Kept]:
        """Return the newest backup of each other cluster in the directory, by short cluster ID."""
        found = sorted(self._scan(), key=lambda each: each[2].taken)
        return {cluster: kept for cluster, _, kept in found if cluster != self.cluster[:8]}

    def _scan(self) -> Iterator[tuple[str, int, Kept]]:
        """Yield (cluster, node, backup) for every periodic backup in the directory."""
        try:
            for entry in list(os.scandir(self.path)):
                # Skip a file that another node has just deleted, or whose name has an invalid date.
                with suppress(FileNotFoundError, ValueError):
                    if (match := _NAME.fullmatch(entry.name)) and entry.is_file():
                        cluster, node, stamp, index = match.groups()
                        taken = float(calendar.timegm(time.strptime(stamp, _STAMP)))
                        size = entry.stat().st_size
                        yield cluster, int(node), Kept(int(index), taken, entry.name, size)
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def begin(self) -> Draft:
        """Create a temporary file for a new backup.

        Raise ArchiveError if the file cannot be created, or if the disk has no room for another
        backup as large as the previous one.
        """
        kept = self.kept()
        path = self.path / f".{self._prefix}partial"
        try:
            path.unlink(missing_ok=True)
            self.check_room(kept[-1].bytes if kept else 0)
            descriptor = os.open(path, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600)
            return Draft(path, os.fdopen(descriptor, "w+b"))
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def write(self, draft: Draft, piece: bytes) -> None:
        """Append ``piece`` to the draft, or raise ArchiveError if the disk has no room for it."""
        self.check_room(len(piece))
        draft.file.write(piece)

    def finish(self, draft: Draft) -> tuple[Kept, list[str]]:
        """Verify and rename the draft, and delete the oldest backups beyond ``keep``.

        Return the new backup and the names of the deleted files.  Raise BackupDamaged if the draft
        is corrupt, and ArchiveError if an existing backup has newer data.
        """
        manifest = draft.verified()
        kept = self.kept()
        newest = max((each.index for each in kept), default=0)
        if manifest.index < newest:
            # Only the last ``keep`` backups are kept, so storing this outdated backup would
            # eventually cause one with newer data to be deleted.
            raise ArchiveError(
                f"this node is still catching up: it has applied entry {manifest.index}, and its "
                f"last backup has entry {newest}"
            )
        stamp = time.strftime(_STAMP, time.gmtime(manifest.taken))
        size = draft.file.tell()
        name = f"{self._prefix}{stamp}-{manifest.index}.backup"
        draft.keep_as(self.path / name)
        others = [each.name for each in kept if each.name != name]
        removed = others[: max(0, len(others) + 1 - self.keep)]
        for other in removed:
            (self.path / other).unlink(missing_ok=True)
        return Kept(manifest.index, float(int(manifest.taken)), name, size), removed

    def check_room(self, wanted: int) -> None:
        """Raise ArchiveError if writing ``wanted`` bytes would leave less than ``reserve`` free."""
        free = shutil.disk_usage(self.path).free
        if free - wanted < self.reserve:
            raise ArchiveError(
                f"{self.path}: {free >> 20} MiB are free, {wanted >> 20} are needed beside the "
                f"reserve of {self.reserve >> 20}: make room, or keep fewer (--backup-keep)"
            )

    def _explain(self, problem: OSError) -> str:
        if isinstance(problem, FileNotFoundError | NotADirectoryError):
            return f"{self.path}: there is no such directory; make it, or mount it (--backup-dir)"
        if problem.errno in _REMEDIES:
            return (
                f"{self.path}: {problem.strerror}; {_REMEDIES[problem.errno]}; under systemd, "
                "follow docs/operations/backups.md"
            )
        return f"{problem.filename or self.path}: {problem.strerror}"


@define(eq=False)
class Draft:
    """A backup in progress, which stays in a temporary file until it is complete and synced."""

    path: Path
    file: BinaryIO

    @classmethod
    def beside(cls, path: Path) -> Draft:
        """Create a temporary file next to ``path``, and delete abandoned temporary files."""
        for other in path.parent.glob(f".{glob.escape(path.name)}.*.partial"):
            # Ignore errors: the file may have just been renamed, or may belong to another user.
            with suppress(OSError):
                if other.stat().st_mtime < time.time() - ABANDONED_SECONDS:
                    other.unlink()
        descriptor, name = mkstemp(prefix=f".{path.name}.", suffix=".partial", dir=path.parent)
        return cls(Path(name), os.fdopen(descriptor, "w+b"))

    def verified(self) -> Manifest:
        """Sync the file and return its manifest.  Raise BackupDamaged if the file is corrupt."""
        self.file.flush()
        sync(self.file.fileno())
        self.file.seek(0)
        return BackupReader(self.file).verify()

    def keep_as(self, path: Path) -> None:
        """Rename the draft to ``path``.  If that file already exists, keep its permissions."""
        self.file.close()
        if path.exists():
            shutil.copymode(path, self.path)
        self.path.rename(path)
        sync_directory(path.parent)

    def discard(self) -> None:
        try:
            self.file.close()  # Closing flushes the buffer, which fails if the disk is full.
        finally:
            self.path.unlink(missing_ok=True)
