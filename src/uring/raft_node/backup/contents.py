"""Counts the keys in a backup, and compares the backups in a folder."""

from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from attrs import frozen

from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.raft_node.backup.backup_file import BackupDamaged, BackupReader, Manifest, read_manifest
from uring.raft_node.backup.names import parse_name
from uring.raft_node.backup.replacement import has_replaced
from uring.raft_node.members.succession import has_record
from uring.raft_node.store.records import DATA
from uring.raft_node.store.snapshots import SnapshotRejected, split_chunk
from uring.utils.system.file_checks import is_file

OPENED_MAX = 3
"""How many of a cluster's periodic backups a survey tries to read.  There can be thousands."""


@frozen
class Contents:
    path: Path
    manifest: Manifest
    keys: int
    """The number of client keys in the backup, including those for schedules and timers."""


def read_contents(
    path: Path, progress: Callable[[int], None] = lambda size: None, verifies: bool = True
) -> Contents:
    """Read a whole backup and count its keys.  Raise BackupDamaged if it is corrupt.

    Without ``verifies``, only damage to the file's structure is noticed.
    """
    count = 0
    with path.open("rb") as file:
        reader = BackupReader(file, verifies)
        for chunk in reader.chunks():
            try:
                keys, _ = split_chunk(chunk)
            except SnapshotRejected as problem:
                raise BackupDamaged(f"the backup is damaged: {problem}") from None
            count += bisect_left(keys, DATA + after(CLIENT)) - bisect_left(keys, DATA + CLIENT)
            progress(len(chunk))
    return Contents(path, reader.manifest, count)


def find_fuller(backup: Contents) -> Contents | None:
    """Look for a sign that ``backup`` is the wrong one to restore.

    Return the newest backup in the same directory that has more than twice as many keys, or None.
    If there is one, ``backup`` may come from a cluster that was founded by accident.  Such a
    cluster has few keys but is rarely empty, because programs store their schedules as soon as they
    connect.  Backups from the same cluster as ``backup`` are compared only if ``backup`` is empty.
    """
    compared = {backup.manifest.cluster} if backup.keys else set()
    siblings = []
    with suppress(OSError):
        siblings = list(_manifests(backup.path.resolve().parent, lambda path, problem: None))
    for path, manifest in sorted(siblings, key=lambda each: -each[1].taken):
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


def newest_by_cluster(
    folder: Path, skipped: Callable[[Path, Exception], None]
) -> dict[str, Contents | None]:
    """Return each cluster's newest intact backup in ``folder``, or None if all are damaged.

    Backups are ordered by log index, because clocks may be wrong and members may lag.  ``skipped``
    is called for each unusable backup that could be newer.  A cluster is left out if a restore or a
    recovery has replaced it with another one in ``folder``.
    """
    found = sorted(_manifests(folder, skipped), key=lambda each: (each[1].index, each[1].taken))
    replaced = _replaced([manifest for _, manifest in found])
    newest: dict[str, Contents | None] = {}
    for path, manifest in reversed(found):
        if manifest.cluster not in replaced and newest.setdefault(manifest.cluster, None) is None:
            try:
                newest[manifest.cluster] = read_contents(path)
            except (BackupDamaged, OSError) as problem:
                skipped(path, problem)
    return newest


def find_contradiction(folder: Path, cluster: str) -> list[Contents]:
    """Return two intact backups of ``cluster`` that no single history explains, or none."""
    found = [each for each in _manifests(folder, lambda *_: None) if each[1].cluster == cluster]
    found.sort(key=lambda each: (each[1].index, each[1].taken), reverse=True)
    # Times prove nothing, because a clock may have been corrected.  The doctor reports clones.
    for (path, high), (other, low) in pairwise(found):
        differs = high.index == low.index and (high.term, high.revision) != (low.term, low.revision)
        if differs or high.term < low.term or high.revision < low.revision:
            with suppress(BackupDamaged, OSError):
                return [read_contents(path), read_contents(other)]
    return []


def _replaced(manifests: list[Manifest]) -> set[str]:
    last = {each.cluster: each for each in sorted(manifests, key=lambda each: each.taken)}
    # Without a record, a high revision may just as well be that of a new, empty cluster.
    successors = [each for each in last.values() if has_record(each.cluster)]
    replaced = {
        other.cluster
        for own in successors
        for other in last.values()
        if other is not own and has_replaced(own.cluster, own.revision, own.succession, other)
    }
    # With wrong clocks, two clusters can seem to have replaced each other.
    return replaced if len(replaced) < len(last) else set()


def list_backups(folder: Path) -> list[Path]:
    """Return the backups in ``folder``, including unusable ones.  Raises OSError."""
    unusable: list[Path] = []
    readable = [path for path, _ in _manifests(folder, lambda path, _: unusable.append(path))]
    return readable + unusable


@frozen
class Series:
    """One cluster's backups in a folder."""

    files: list[tuple[int, Path]]
    """Each backup's log index and path, newest first."""
    manifest: Manifest | None
    """That of the newest readable backup."""

    @property
    def index(self) -> int:
        return self.files[0][0]

    @property
    def newest(self) -> Path:
        return self.files[0][1]


def survey(folder: Path) -> dict[str, Series]:
    """Return the backups in ``folder`` by short cluster ID.  Raises OSError."""
    found = []
    for path in folder.iterdir():
        if parsed := parse_name(path.name):
            cluster, _, backup = parsed
            found.append((backup.index, backup.taken, path, cluster))
            continue
        with suppress(BackupDamaged, OSError):
            if _may_be_backup(path):
                manifest = read_manifest(path)
                found.append((manifest.index, manifest.taken, path, manifest.cluster[:8]))
    by_cluster: dict[str, list[tuple[int, Path]]] = {}
    for index, _, path, cluster in sorted(found, reverse=True):
        by_cluster.setdefault(cluster, []).append((index, path))
    return {cluster: Series(files, _first_manifest(files)) for cluster, files in by_cluster.items()}


def _first_manifest(files: list[tuple[int, Path]]) -> Manifest | None:
    for _, path in files[:OPENED_MAX]:
        with suppress(BackupDamaged, OSError):
            return read_manifest(path)
    return None


def successors(found: dict[str, Series], cluster: str) -> list[tuple[Manifest, Series]]:
    """Return the clusters that restores or recoveries have made from ``cluster``, latest first."""
    made = [
        (each.manifest, each)
        for each in found.values()
        if each.manifest and cluster in each.manifest.succession.clusters
    ]
    return sorted(made, key=lambda each: -each[0].succession.at)


def _may_be_backup(path: Path) -> bool:
    return not path.name.startswith(".") and is_file(path)


def _manifests(
    folder: Path, skipped: Callable[[Path, Exception], None]
) -> Iterator[tuple[Path, Manifest]]:
    """Yield the readable backups in ``folder``, except for temporary files."""
    for path in folder.iterdir():
        try:
            if _may_be_backup(path):
                yield path, read_manifest(path)
        except (BackupDamaged, OSError) as problem:
            # A manual backup can have any name, so a file that cannot be read may be one.
            if path.suffix == ".backup" or isinstance(problem, OSError):
                skipped(path, problem)
