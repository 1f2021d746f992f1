"""Keeps a cluster's only member from starting on a disk that is older than its backups.

Other members would notice such a disk (``raft_node/members/rollback_detection.py``).  Without them,
only the backups show that the cluster has gone further.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from twisted.logger import Logger

from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.contents import last_entries
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import DirectoryError
from uring.server.data_replacement import BEHIND
from uring.server.options import Settings
from uring.server.recover import members_of
from uring.server.repair_commands import recover_command, restore_command
from uring.utils.system.durable_files import replace_file

_log = Logger(namespace="uring.store")


def require_no_later_backup(settings: Settings, directory: DataDirectory) -> None:
    """Raise DirectoryError if the node is alone, and a backup has entries that its log lacks."""
    if settings.backup_dir is None or not _is_only_member(directory):
        return
    folder = Path(settings.backup_dir).absolute()
    cluster = directory.identity.cluster_id.hex()
    last = directory.log.last_index()
    # A supervisor keeps restarting the node, and one slow answer must not undo a refusal.
    verdict = directory.path / BEHIND
    position = f"The log of cluster {cluster} ends at entry {last}, before its backups.\n".encode()
    try:
        latest = hung_disk.briefly(lambda: last_entries(hung_disk.responsive(folder)))
    except OSError as problem:
        if _has_content(verdict, position):
            raise DirectoryError(
                f"{directory.path}: an earlier start has found a backup that is newer than this "
                f"data, and {folder} cannot be read now ({problem.strerror}); repair that, and "
                f"start again.  {_keep_disk(settings)}"
            ) from None
        _log.warn(
            "cannot check whether {folder} has newer backups than this node's data: {reason}",
            folder=str(folder),
            reason=problem.strerror,
        )
        return
    index, backup = latest.get(cluster[:8], (0, folder))
    if index <= last:
        with suppress(OSError):
            verdict.unlink()
        return
    with suppress(OSError):
        replace_file(verdict, position)
    # "uring restore" may refuse to choose among several clusters.
    restore = restore_command(settings, folder if len(latest) == 1 else backup)
    raise DirectoryError(
        f"{directory.path}: the log ends at entry {last}, but the backup {backup} has entry "
        f"{index}, so the node would lose writes and repeat fencing tokens.  Either this disk is "
        "an old copy, or a clone uses the same --backup-dir; first give any clone its own.  To "
        f'continue with the backup, run "{restore}".  {_keep_disk(settings)}'
    )


def _keep_disk(settings: Settings) -> str:
    return (
        "To continue with this disk, without the later writes and under higher fencing tokens, run "
        f'"{recover_command(settings)}"'
    )


def _has_content(path: Path, content: bytes) -> bool:
    try:
        return path.read_bytes() == content
    except OSError:
        return False


def _is_only_member(directory: DataDirectory) -> bool:
    # A founder that has lost its disk replays a log in which its previous disk was alone at first.
    identity = directory.identity
    instances = {node_id: each.instance for node_id, each in members_of(directory).items()}
    return instances == {identity.node_id: identity.instance_id}
