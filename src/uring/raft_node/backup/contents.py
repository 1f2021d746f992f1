"""Counts the keys in a backup, and looks for a neighbouring backup with many more keys."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from attrs import frozen

from uring.core.keyspace.records import CLIENT
from uring.raft_node.backup.backup_file import BackupDamaged, BackupReader, Manifest
from uring.raft_node.store.records import DATA
from uring.raft_node.store.snapshots import SnapshotRejected, split_chunk


@frozen
class Contents:
    path: Path
    manifest: Manifest
    keys: int
    """The number of client keys in the backup, including those for schedules and timers."""


def read_contents(path: Path, progress: Callable[[int], None] = lambda size: None) -> Contents:
    """Read a whole backup and count its keys.  Raise BackupDamaged if it is corrupt."""
    keys = 0
    with path.open("rb") as file:
        reader = BackupReader(file)
        for chunk in reader.chunks():
            try:
                keys += sum(key.startswith(DATA + CLIENT) for key, _ in split_chunk(chunk))
            except SnapshotRejected as problem:
                raise BackupDamaged(f"the backup is damaged: {problem}") from None
            progress(len(chunk))
    return Contents(path, reader.manifest, keys)


def find_fuller(backup: Contents) -> Contents | None:
    """Look for a sign that ``backup`` is the wrong one to restore.

    Return the newest backup in the same directory that has more than twice as many keys, or None.
    If there is one, ``backup`` may come from a cluster that was founded by accident.  Such a
    cluster has few keys but is rarely empty, because programs store their schedules as soon as they
    connect.  Backups from the same cluster as ``backup`` are compared only if ``backup`` is empty.
    """
    compared = {backup.manifest.cluster} if backup.keys else set()
    for path, manifest in sorted(_siblings(backup.path), key=lambda each: -each[1].taken):
        if manifest.cluster in compared:
            continue
        with suppress(BackupDamaged, OSError):
            other = read_contents(path)
            if other.keys > 2 * backup.keys:
                return other
            # Reading a backup can take long, so compare with only one non-empty backup per cluster.
            if other.keys:
                compared.add(manifest.cluster)
    return None


def _siblings(path: Path) -> Iterator[tuple[Path, Manifest]]:
    """Yield the readable backups in the same directory as ``path``, skipping temporary files."""
    with suppress(OSError):
        for other in path.resolve().parent.iterdir():
            with suppress(BackupDamaged, OSError):
                if other.is_file() and not other.name.startswith("."):
                    with other.open("rb") as file:
                        yield other, BackupReader(file).manifest
