"""Tells a backup folder whose disk is not mounted from one that has never been used.

A node leaves a mark in its backup folder, and records that among the user's services.  A folder
that is on record but lacks the mark is missing, even if an empty mount point has its name.
"""

import os
from contextlib import suppress
from pathlib import Path

from uring.client.local_cluster import is_backup_folder_on_record, record_backup_folder
from uring.raft_node.backup.hung_disk import responsive
from uring.utils.inputs.environment import getenv
from uring.utils.inputs.files import expand
from uring.utils.system.file_checks import exists

MARK = ".uring-up"
VARIABLE = "URING_BACKUP_DIR"


def configured() -> Path | None:
    """Return the service's backup folder, if it has one."""
    name = getenv(VARIABLE)
    return None if name is None else Path(expand(name)).absolute()


def remember(backups: Path) -> None:
    """Mark and record the folder, if possible.  Blocks while its disk hangs."""
    with suppress(OSError):  # the node reports a folder that it cannot use
        if not exists(responsive(backups) / MARK):
            (backups / MARK).touch(0o600)
        for each in _names(backups):
            record_backup_folder(each)


def is_missing(backups: Path, node_folder: Path) -> bool:
    """Return whether the folder was in use, and has gone.  Blocks, and raises OSError."""
    if exists(backups / MARK) or not any(map(is_backup_folder_on_record, _names(backups))):
        return False
    # Deleting the directory that has both folders is a way to reset a service.
    is_beside = Path(os.path.realpath(backups)).is_relative_to(node_folder.parent)
    return not is_beside or exists(node_folder) or node_folder.parent == Path("/")


def _names(backups: Path) -> set[Path]:
    """A link on the way may be on the missing disk itself."""
    return {Path(os.path.abspath(backups)), Path(os.path.realpath(backups))}
