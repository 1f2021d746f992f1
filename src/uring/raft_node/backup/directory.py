"""A directory of backups, in which the newest are kept.  All functions here block.

A backup is written to a file whose name begins with a dot, synced, verified, and only then renamed.
Older backups are removed after that, so a crash never leaves fewer complete backups than before.
"""

from __future__ import annotations

import calendar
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
from uring.raft_node.store.leveldb import sync_directory

_STAMP = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"uring-(\w+)-node(\d+)-(\d{8}T\d{6}Z)-(\d+)\.backup")
ABANDONED_SECONDS = 3600.0
"""A temporary file that has not changed for this time belongs to a process that was killed."""


class ArchiveError(Exception):
    """A backup could not be stored; the message has one line."""


@frozen(order=True)
class Kept:
    """A complete backup.  They are ordered by the log index, as the clock may have been wrong."""

    index: int
    taken: float
    """Seconds since 1970."""
    name: str = field(order=False)
    bytes: int = field(order=False)


@frozen
class Archive:
    """The backups of one cluster that one node has made; other files are not touched."""

    path: Path
    cluster: str
    """The cluster id in hexadecimal digits."""
    node: int
    keep: int
    """The number of backups to keep."""
    reserve: int
    """Bytes that must stay free on the file system."""

    @property
    def _prefix(self) -> str:
        return f"uring-{self.cluster[:8]}-node{self.node}-"

    def kept(self) -> list[Kept]:
        """Return all complete backups, oldest first.  Raises ArchiveError."""
        own = self.cluster[:8], self.node
        return sorted(kept for cluster, node, kept in self._scan() if (cluster, node) == own)

    def other_clusters(self) -> dict[str, Kept]:
        """Return the newest backup of each other cluster, by its short ID.  Raises ArchiveError."""
        found = sorted(self._scan(), key=lambda each: each[2].taken)
        return {cluster: kept for cluster, _, kept in found if cluster != self.cluster[:8]}

    def _scan(self) -> Iterator[tuple[str, int, Kept]]:
        """Yield the periodic backups of all clusters and nodes."""
        try:
            for entry in list(os.scandir(self.path)):
                # Another node may have removed its file meanwhile, and a date may be invalid.
                with suppress(FileNotFoundError, ValueError):
                    if (match := _NAME.fullmatch(entry.name)) and entry.is_file():
                        cluster, node, stamp, index = match.groups()
                        taken = float(calendar.timegm(time.strptime(stamp, _STAMP)))
                        size = entry.stat().st_size
                        yield cluster, int(node), Kept(int(index), taken, entry.name, size)
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def begin(self) -> Draft:
        """Begin a backup.  Raises ArchiveError if one of the last size would not fit."""
        kept = self.kept()
        path = self.path / f".{self._prefix}partial"
        path.unlink(missing_ok=True)
        self.check_room(kept[-1].bytes if kept else 0)
        try:
            descriptor = os.open(path, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600)
            return Draft(path, os.fdopen(descriptor, "w+b"))
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def write(self, draft: Draft, piece: bytes) -> None:
        """Add a piece, if there is still room for it.  Raises ArchiveError, OSError."""
        self.check_room(len(piece))
        draft.file.write(piece)

    def finish(self, draft: Draft) -> tuple[Kept, list[str]]:
        """Complete a backup; return it, and the names of removed older ones.

        Raises ArchiveError, BackupDamaged, OSError.
        """
        manifest = draft.verified()
        kept = self.kept()
        newest = max((each.index for each in kept), default=0)
        if manifest.index < newest:
            # It would replace a better backup in the long run.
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
        """Raise ArchiveError unless ``wanted`` bytes fit without touching the reserve."""
        free = shutil.disk_usage(self.path).free
        if free - wanted < self.reserve:
            raise ArchiveError(
                f"{self.path}: {free >> 20} MiB are free, {wanted >> 20} are needed beside the "
                f"reserve of {self.reserve >> 20}: make room, or keep fewer (--backup-keep)"
            )

    def _explain(self, problem: OSError) -> str:
        if isinstance(problem, FileNotFoundError | NotADirectoryError):
            return f"{self.path}: there is no such directory; make it, or mount it (--backup-dir)"
        return f"{problem.filename or self.path}: {problem.strerror}"


@define(eq=False)
class Draft:
    """A backup that is written to a temporary file until it is complete and durable."""

    path: Path
    file: BinaryIO

    @classmethod
    def beside(cls, path: Path) -> Draft:
        """Begin a backup for :meth:`keep_as` ``path``; remove abandoned ones.  Raises OSError."""
        for other in path.parent.glob(f".{glob.escape(path.name)}.*.partial"):
            with suppress(OSError):  # just completed, or owned by another user
                if other.stat().st_mtime < time.time() - ABANDONED_SECONDS:
                    other.unlink()
        descriptor, name = mkstemp(prefix=f".{path.name}.", suffix=".partial", dir=path.parent)
        return cls(Path(name), os.fdopen(descriptor, "w+b"))

    def verified(self) -> Manifest:
        """Sync the file, and read it as a restore would.  Raises BackupDamaged, OSError."""
        self.file.flush()
        os.fsync(self.file.fileno())
        self.file.seek(0)
        return BackupReader(self.file).verify()

    def keep_as(self, path: Path) -> None:
        """Rename the file, with the mode of a file that it replaces.  Raises OSError."""
        self.file.close()
        if path.exists():
            shutil.copymode(path, self.path)
        self.path.rename(path)
        sync_directory(path.parent)

    def discard(self) -> None:
        try:
            self.file.close()  # fails if the disk is full
        finally:
            self.path.unlink(missing_ok=True)
