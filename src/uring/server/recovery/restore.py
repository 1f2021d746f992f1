"""Restores a backup as a new single-node cluster (see uring.server.recovery.new_cluster)."""

import os
from collections.abc import Callable
from contextlib import closing, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

from attrs import frozen

from uring.core.auth import tokens
from uring.core.keyspace.state_machine import StateMachine
from uring.errors import Conflict
from uring.raft_node.backup.backup_file import BackupReader, Manifest
from uring.raft_node.format1.backups import PARTIAL, unpack
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.succession import Succession
from uring.raft_node.peers.address import parse
from uring.raft_node.raft.types import ConfState, SnapshotMeta
from uring.raft_node.store.directory import JOURNAL, LOCK, DataDirectory, open_directory
from uring.raft_node.store.failures import DirectoryError, DirectoryInUse, StoreFailed
from uring.raft_node.store.snapshots import DATABASE, SnapshotRejected
from uring.server.recovery import admin_token, new_cluster
from uring.server.recovery.data_replacement import MARKER, REPLACED, STAGING, replace_data
from uring.server.run_as_owner import as_owner
from uring.utils.system.file_checks import exists
from uring.utils.system.volumes import VOLUME_ENTRIES

_NO_DATA = frozenset((*VOLUME_ENTRIES, PARTIAL, STAGING, LOCK, MARKER))
"""File names to ignore when checking that a directory is empty."""


@frozen
class Restored:
    manifest: Manifest
    replaced: str | None
    """The name of the subdirectory to which the old data was moved, if there was any."""


def check(path: Path) -> Manifest:
    """Verify a whole backup, and return its manifest.  Raises BackupDamaged if it is corrupt."""
    with path.open("rb") as file:
        return BackupReader(file).verify()


def restore_file(
    path: Path | BinaryIO,
    data_dir: Path,
    node_id: int,
    advertise: str,
    progress: Callable[[int], None] = lambda size: None,
    *,
    replace: bool = False,
    token: str | None = None,
) -> Restored:
    """Restore the backup at ``path`` into ``data_dir``, which needs ``replace`` if it has data.

    ``progress`` is called with the size of each chunk.  ``token`` becomes an admin token.
    Raises DirectoryError, OSError or ValueError, with a message for the user.
    """
    parse(advertise)
    if data_dir.is_symlink():
        # Name the real directory in errors, and create it again if it has been moved away.
        data_dir = data_dir.resolve()
    _check_private_directory(data_dir)
    check_target(data_dir, replace)
    with path.open("rb") if isinstance(path, Path) else nullcontext(path) as file:
        backup = BackupReader(file)
        if not backup.has_format_1 and backup.manifest.cluster_version > VERSION:
            raise ValueError(f"restore this backup with uring {backup.manifest.version} or newer")

        def build(replaced: Succession, new: Path) -> None:
            try:
                _fill(new, backup, replaced, node_id, advertise, progress, token)
            except (SnapshotRejected, StoreFailed) as problem:
                raise ValueError(f"{problem}; nothing was replaced") from problem

        # When root restores into an existing volume, act as the volume's owner so that the node can
        # write to the new files.
        with as_owner(data_dir) if exists(data_dir) else nullcontext(data_dir) as place:
            replaced = _lineage_of_backup(backup.manifest) | _lineage_of_data(place, node_id)
            try:
                return Restored(backup.manifest, replace_data(place, partial(build, replaced)))
            except DirectoryInUse:
                raise ValueError(
                    f"{data_dir} is in use by a running node, whose writes would be lost; stop the "
                    "node, and run this command again"
                ) from None


def check_target(data_dir: Path, replace: bool) -> None:
    """Raise ValueError unless ``data_dir`` is empty, or has a node's data that may be replaced."""
    names = set(os.listdir(data_dir)) if exists(data_dir) else set()
    found = sorted(name for name in names - _NO_DATA if not name.startswith(REPLACED))
    if not found:
        return
    problem = f"{data_dir} is not empty (it has {found[0]})"
    if not ({JOURNAL, STAGING, LOCK} & names or exists(data_dir / DATABASE / "CURRENT")):
        raise ValueError(
            f"{problem}, and is not a node's data directory; a backup is restored into a new "
            "directory, or into an empty one such as a new volume"
        )
    if not replace:
        raise ValueError(
            f"{problem}, and may have writes that the backup lacks; add --replace to set that data "
            "aside, or restore into a new directory"
        )


def _check_private_directory(data_dir: Path) -> None:
    """Raise ValueError if systemd would start the node with other data than ``data_dir``'s.

    With DynamicUser=, /var/lib/NAME is only a link to /var/lib/private/NAME.  Moving the link away
    leaves the data where systemd looks for it.
    """
    private = data_dir.absolute().parent / "private" / data_dir.name
    if os.path.exists(private / "journal"):
        raise ValueError(
            f"{private} still has a node's data, which systemd would use instead of {data_dir}; "
            f"restore with --data-dir {private} --replace"
        )


def _lineage_of_backup(manifest: Manifest) -> Succession:
    # The backup's time counts as well, in case this machine's clock is behind.
    return Succession(at=manifest.taken).including(manifest.cluster, manifest.revision)


def _lineage_of_data(path: Path, node_id: int) -> Succession:
    """Return the clusters that ``--replace`` sets aside, as far as their data is readable."""
    if exists(path / JOURNAL):
        with suppress(DirectoryError, StoreFailed), closing(open_directory(path, node_id)) as old:
            return new_cluster.lineage(old)
    return Succession()


def _fill(
    path: Path,
    backup: BackupReader,
    replaced: Succession,
    node_id: int,
    advertise: str,
    progress: Callable[[int], None],
    token: str | None,
) -> None:
    if backup.has_format_1:
        unpack(backup, path, node_id, new_cluster.UNFINISHED, progress)
    with closing(open_directory(path, node_id)) as directory:
        new_cluster.begin(directory)
        if not backup.has_format_1:
            _install(directory, backup, progress)
        new_cluster.record_replaced(directory, replaced)
        new_cluster.finish(directory, advertise)
        if token is not None and not _has_token(directory, token):
            admin_token.write(path, token)


def _has_token(directory: DataDirectory, token: str) -> bool:
    try:
        stored = tokens.load(StateMachine().query(directory.state, tokens.QUERY))
    except Conflict:  # The list is damaged.
        return False
    return any(each.id == token.partition(".")[0] for each in stored)


def _install(
    directory: DataDirectory, backup: BackupReader, progress: Callable[[int], None]
) -> None:
    """Replace the directory's state with the state in the backup.

    Raises BackupDamaged if the file is corrupt, or SnapshotRejected if the store refuses its data.
    """
    # The file's checksum, which the reader verifies, covers all records.
    writer = directory.state.snapshot_writer(is_hashed=False)
    try:
        for chunk in backup.chunks():
            writer.write(chunk)
            progress(len(chunk))
        writer.finish(None, SnapshotMeta(backup.manifest.index, backup.manifest.term, ConfState()))
    except BaseException:
        writer.abort()
        raise
    job = directory.install(writer)
    job.write()
    job.done()
