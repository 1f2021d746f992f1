"""A directory that keeps a node's newest backups.  All functions here do blocking I/O.

A backup is written to a hidden temporary file, synced, verified, and only then renamed.  Older
backups are deleted after the rename, so a crash never reduces the number of complete backups.
"""

import errno
import glob
import os
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from tempfile import mkstemp
from typing import BinaryIO

from attrs import define, evolve, field, frozen

from uring.raft_node.backup.backup_file import BackupDamaged, GrowingBackup, Manifest, read_manifest
from uring.raft_node.backup.names import Kept, format_name, name_prefix, parse_name
from uring.raft_node.backup.note import BackupNote
from uring.utils.system.durable_files import drop_cache, sync, sync_directory
from uring.utils.system.file_checks import exists

_REMEDIES = {
    errno.EROFS: "mount it for writing",
    **dict.fromkeys((errno.EACCES, errno.EPERM), "let the node's user read and write it"),
}
ABANDONED_SECONDS = 3600.0
"""A temporary file that is unmodified for this many seconds is assumed to be left by a crash."""
WRITE_BACK_BYTES = 4 << 20
NEWEST_KEPT = 24
DAYS_KEPT = 7
_DAY_SECONDS = 86_400


class ArchiveError(Exception):
    """A backup could not be stored.  The message is a single line."""


class NoRoom(ArchiveError):
    pass


def is_lack_of_room(error: Exception) -> bool:
    causes = (each.errno for each in (error, error.__cause__) if isinstance(each, OSError))
    return isinstance(error, NoRoom) or not {errno.ENOSPC, errno.EDQUOT}.isdisjoint(causes)


@frozen
class Archive:
    """One node's backups of one cluster.  Other files in the directory are left alone."""

    path: Path
    cluster: str
    """The cluster ID, in hexadecimal."""
    node: int
    keep: int | None
    """The number of backups to keep.  None keeps the newest ones, and also some *daily* ones."""
    reserve: int
    """The number of bytes that must stay free on the file system."""
    note: BackupNote | None = None
    """Without a note, all backups under this node's name count as its own."""

    @property
    def prefix(self) -> str:
        return name_prefix(self.cluster, self.node)

    def kept(self) -> list[Kept]:
        """Return the backups under this node's name, oldest first.  Raise ArchiveError."""
        own = self.cluster[:8], self.node
        return sorted(kept for cluster, node, kept in self._scan() if (cluster, node) == own)

    def writers(self) -> set[int]:
        """Return the IDs of this cluster's nodes that have backups here."""
        return {node for cluster, node, _ in self._scan() if cluster == self.cluster[:8]}

    def by_writer(self) -> tuple[list[Kept], list[Kept]]:
        """Split :meth:`kept` into this node's backups and those of a copy of its disk."""
        kept = self.kept()
        own = self.note.own(kept, lambda each: self._manifest(each).instance) if self.note else kept
        return own, sorted(set(kept) - set(own))

    def _manifest(self, backup: Kept) -> Manifest:
        """Return a backup's manifest, or just its index and time if it is unreadable."""
        try:
            return read_manifest(self.path / backup.name)
        except BackupDamaged, OSError:
            return Manifest("", 0, backup.index, 0, 0, backup.taken, "")

    def other_clusters(self) -> dict[str, tuple[str, Manifest]]:
        """Return the name and manifest of each other cluster's newest backup, by short ID."""
        found = sorted(self._scan(), key=lambda each: each[2].taken)
        newest = {cluster: kept for cluster, _, kept in found if cluster != self.cluster[:8]}
        return {cluster: (kept.name, self._manifest(kept)) for cluster, kept in newest.items()}

    def _scan(self) -> Iterator[tuple[str, int, Kept]]:
        """Yield (cluster, node, backup) for every periodic backup in the directory."""
        try:
            for entry in list(os.scandir(self.path)):
                with suppress(FileNotFoundError):  # Another node has just deleted the file.
                    if (parsed := parse_name(entry.name)) and entry.is_file():
                        cluster, node, backup = parsed
                        yield cluster, node, evolve(backup, bytes=entry.stat().st_size)
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def begin(self) -> Draft:
        """Create a temporary file for a new backup.

        Raise ArchiveError if the file cannot be created, or if the disk has no room for another
        backup as large as the previous one.
        """
        kept, of_copies = self.by_writer()
        try:
            # A draft was left by a crash, unless a copy of this node is writing it right now.
            for path in () if of_copies else self.path.glob(f".{self.prefix}*partial"):
                path.unlink(missing_ok=True)
            self.check_room(kept[-1].bytes if kept else 0)
            return Draft.beside(self.path / self.prefix)
        except OSError as problem:
            raise ArchiveError(self._explain(problem)) from problem

    def write(self, draft: Draft, piece: bytes) -> None:
        """Append ``piece`` to the draft, or raise ArchiveError if the disk has no room for it."""
        self.check_room(len(piece))
        draft.file.write(piece)
        draft.write_back()

    def finish(self, draft: Draft) -> tuple[Kept, list[str]]:
        """Verify and rename the draft, and delete this node's expired backups.

        Return the new backup and the names of the deleted files.  Raise BackupDamaged if the draft
        is corrupt, and ArchiveError if an existing backup has newer data.
        """
        manifest = draft.verified()
        kept, _ = self.by_writer()
        newest = max((each.index for each in kept), default=0)
        if manifest.index < newest:
            # Only the last ``keep`` backups are kept, so storing this outdated backup would
            # eventually cause one with newer data to be deleted.
            raise ArchiveError(
                f"this node is still catching up: it has applied entry {manifest.index}, and its "
                f"last backup has entry {newest}"
            )
        size = draft.file.tell()
        name = self._claim_name(manifest)
        draft.keep_as(self.path / name)
        new = Kept(manifest.index, float(int(manifest.taken)), name, size)
        removed = self._find_expired([*(each for each in kept if each.name != name), new])
        for other in removed:
            (self.path / other).unlink(missing_ok=True)
        return new, removed

    def _find_expired(self, backups: Sequence[Kept]) -> list[str]:
        """Days are counted, not measured, so that no wrong clock or outage deletes them all."""
        if self.keep is not None:
            return [each.name for each in backups[: -self.keep]]
        last_of_days = [
            each
            for each, later in pairwise(backups)
            if each.taken // _DAY_SECONDS != later.taken // _DAY_SECONDS
        ]
        daily = last_of_days[-DAYS_KEPT:]
        return [each.name for each in backups[:-NEWEST_KEPT] if each not in daily]

    def delete_oldest_spare(self) -> str | None:
        """Delete a daily backup, or one that a lowered ``keep`` has expired, and return its name.

        Return None if only the newest ones are left.
        """
        spare = self.by_writer()[0][: -(self.keep or NEWEST_KEPT)]
        if not spare:
            return None
        (self.path / spare[0].name).unlink(missing_ok=True)
        return spare[0].name

    def _claim_name(self, manifest: Manifest) -> str:
        """Choose an unused name, and note it.

        A copy of this node backs up in the same second, and may be at the same index.
        """
        taken = manifest.taken
        while True:
            name = format_name(self.cluster, self.node, taken, manifest.index)
            taken -= 1
            if exists(self.path / name, follow_symlinks=False):
                continue
            if self.note is None:
                return name
            self.note.add(name)
            if not exists(self.path / name, follow_symlinks=False):
                return name
            self.note.withdraw(name)

    def check_room(self, wanted: int) -> None:
        """Raise ArchiveError if writing ``wanted`` bytes would leave less than ``reserve`` free."""
        free = shutil.disk_usage(self.path).free
        if free - wanted < self.reserve:
            raise NoRoom(
                f"{self.path}: {free >> 20} MiB are free, too little for a backup and the reserve "
                f"of {self.reserve >> 20} MiB: make room, or keep fewer (--backup-keep)"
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
    _backup: GrowingBackup = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._backup = GrowingBackup(self.file)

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

    def write_back(self) -> None:
        """Read back what was written, and move it to the disk.  Call this after each write.

        Left in the page cache, a large backup would evict the store, and its final sync would delay
        the journal's syncs.
        """
        start = self._backup.hashed
        if self.file.tell() - start >= WRITE_BACK_BYTES:
            self._backup.read_back()
            # The first call for a page starts writing it, and only a later one can evict it.
            drop_cache(self.file.fileno(), max(0, start - 8 * WRITE_BACK_BYTES))

    def verified(self) -> Manifest:
        """Sync the file and return its manifest.  Raise BackupDamaged if the file is corrupt."""
        self.file.flush()
        sync(self.file.fileno())
        return self._backup.verify()

    def keep_as(self, path: Path) -> None:
        """Rename the draft to ``path``.  If that file already exists, keep its permissions."""
        self.file.close()
        if exists(path):
            shutil.copymode(path, self.path)
        self.path.rename(path)
        sync_directory(path.parent)

    def discard(self) -> None:
        try:
            self.file.close()  # Closing flushes the buffer, which fails if the disk is full.
        finally:
            self.path.unlink(missing_ok=True)
