"""Restores a backup as a new single-node cluster (see uring.server.new_cluster)."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import closing, nullcontext, suppress
from pathlib import Path

from uring.raft_node.backup.backup_file import BackupReader, Manifest
from uring.raft_node.format1.backups import PARTIAL, unpack
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.peers.address import parse
from uring.raft_node.raft.types import ConfState, SnapshotMeta
from uring.raft_node.store.directory import DataDirectory, lock_directory, open_directory
from uring.raft_node.store.failures import DirectoryError, StoreFailed
from uring.raft_node.store.snapshots import SnapshotRejected, SnapshotSummary
from uring.server import new_cluster
from uring.server.run_as_owner import as_owner

_NO_DATA = frozenset(("lost+found", ".snapshot", ".snapshots", ".zfs", PARTIAL))
"""File names to ignore when checking that a directory is empty.  These files are created by file
systems or left by an interrupted restore."""


def check(path: Path) -> Manifest:
    """Verify a whole backup, and return its manifest.  Raises BackupDamaged if it is corrupt."""
    with path.open("rb") as file:
        return BackupReader(file).verify()


def restore_file(
    path: Path,
    data_dir: Path,
    node_id: int,
    advertise: str,
    progress: Callable[[int], None] = lambda size: None,
) -> Manifest:
    """Restore the backup at ``path`` into ``data_dir``, which must be new or empty.

    ``progress`` is called with the size of each chunk.  Raises DirectoryError, OSError or
    ValueError, each with a message for the user.
    """
    parse(advertise)
    if data_dir.is_symlink():
        # Name the real directory in errors, and create it again if it has been moved away.
        data_dir = data_dir.resolve()
    _check_private_directory(data_dir)
    is_new = not os.path.lexists(data_dir)
    if not is_new and (found := _contents(data_dir)):
        raise ValueError(
            f"{data_dir} is not empty (it has {found[0].name}); a backup is restored into a new "
            "directory, or into an empty one such as a new volume"
        )
    with path.open("rb") as file:
        backup = BackupReader(file)
        if not backup.has_format_1 and backup.manifest.cluster_version > VERSION:
            raise ValueError(f"restore this backup with uring {backup.manifest.version} or newer")
        # When root restores into an existing volume, act as the volume's owner so that the node can
        # write to the new files.
        with nullcontext(data_dir) if is_new else as_owner(data_dir) as place:
            try:
                _fill(place, backup, node_id, advertise, progress)
            except BaseException as problem:
                _discard(place, is_new)  # A node must never start from incomplete data.
                if isinstance(problem, SnapshotRejected | StoreFailed):
                    raise ValueError(str(problem)) from problem
                raise
        return backup.manifest


def _check_private_directory(data_dir: Path) -> None:
    """Raise ValueError if systemd would start the node with other data than ``data_dir``'s.

    With DynamicUser=, /var/lib/NAME is only a link to /var/lib/private/NAME.  Moving the link away
    leaves the data where systemd looks for it.
    """
    private = data_dir.absolute().parent / "private" / data_dir.name
    if os.path.exists(private / "journal"):
        raise ValueError(
            f"{private} still has a node's data, which systemd would use instead of {data_dir}; "
            "move that directory away first"
        )


def _contents(directory: Path) -> list[Path]:
    return sorted(each for each in directory.iterdir() if each.name not in _NO_DATA)


def _fill(
    path: Path, backup: BackupReader, node_id: int, advertise: str, progress: Callable[[int], None]
) -> None:
    if backup.has_format_1:
        unpack(backup, path, node_id, new_cluster.UNFINISHED, progress)
    with closing(open_directory(path, node_id)) as directory:
        new_cluster.begin(directory)
        if not backup.has_format_1:
            _install(directory, backup, progress)
        new_cluster.finish(directory, advertise)


def _discard(path: Path, also_itself: bool) -> None:
    """Remove the files of a failed restore, unless a node has locked the directory meanwhile."""
    if not path.is_dir():
        return
    with suppress(DirectoryError, OSError), lock_directory(path):
        for each in _contents(path):
            if each.is_dir():
                shutil.rmtree(each)
            else:
                each.unlink()
        if also_itself:
            path.rmdir()


def _install(
    directory: DataDirectory, backup: BackupReader, progress: Callable[[int], None]
) -> None:
    """Replace the directory's state with the state in the backup.

    Raises BackupDamaged if the file is corrupt, or SnapshotRejected if the store refuses its data.
    """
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
