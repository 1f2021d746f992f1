"""Create a new cluster with one node from a backup (see uring.server.new_cluster)."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

from uring.node.backup.backup_file import BackupReader, Manifest
from uring.node.members.cluster_version import VERSION
from uring.peers.address import parse
from uring.raft.types import ConfState, SnapshotMeta
from uring.server import new_cluster
from uring.store.directory import DataDirectory, open_directory
from uring.store.failures import StoreFailed
from uring.store.snapshots import SnapshotRejected, SnapshotSummary


def check(path: Path) -> Manifest:
    """Read and check a whole backup, and return its manifest.  Raises BackupDamaged, OSError."""
    with path.open("rb") as file:
        reader = BackupReader(file)
        for _ in reader.chunks():
            pass
    return reader.manifest


def restore_file(
    path: Path,
    data_dir: Path,
    node_id: int,
    advertise: str,
    progress: Callable[[int], None] = lambda size: None,
) -> Manifest:
    """Create ``data_dir`` from the backup at ``path``.

    ``progress`` is called with the size of each chunk.  Raises DirectoryError, OSError or
    ValueError, each with a message for the user.
    """
    parse(advertise)
    if data_dir.exists():
        raise ValueError(f"{data_dir} exists; a backup is restored into a new directory")
    with path.open("rb") as file:
        backup = BackupReader(file)
        if backup.has_format_1:
            from uring.format1.backups import unpack

            unpack(backup, data_dir, node_id, new_cluster.UNFINISHED, progress)
        elif backup.manifest.cluster_version > VERSION:
            raise ValueError(f"restore this backup with uring {backup.manifest.version} or newer")
        directory = open_directory(data_dir, node_id)
        try:
            new_cluster.begin(directory)
            if not backup.has_format_1:
                _install(directory, backup, progress)
            new_cluster.finish(directory, advertise)
        except BaseException as problem:
            directory.close()
            shutil.rmtree(data_dir)  # no node must start with incomplete data
            if isinstance(problem, SnapshotRejected | StoreFailed):
                raise ValueError(str(problem)) from problem
            raise
        directory.close()
        return backup.manifest


def _install(
    directory: DataDirectory, backup: BackupReader, progress: Callable[[int], None]
) -> None:
    """Replace the state by that of the backup.  Raises BackupDamaged, SnapshotRejected."""
    writer = directory.state.snapshot_writer()
    try:
        for chunk in backup.chunks():
            writer.write(chunk)
            progress(len(chunk))
        assert backup.summary is not None
        digest = bytes.fromhex(backup.summary.sha256)
        summary = SnapshotSummary(backup.summary.records, backup.summary.bytes, digest)
        meta = SnapshotMeta(backup.manifest.index, backup.manifest.term, ConfState())
        writer.finish(summary, meta)
    except BaseException:
        writer.abort()
        raise
    job = directory.install(writer)
    job.write()
    job.done()
