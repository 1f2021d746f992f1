"""Replaces the files in a data directory, so that a crash loses neither the old nor the new ones.

Everything happens inside the directory, because it may be a mount point, or have a read-only
parent.  The new data is built in STAGING.  The old journal is the first file to leave, and the new
journal the last to arrive, so a directory with a journal is always complete.  Without a journal,
STAGING keeps a node from starting.
"""

import os
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from pathlib import Path

from uring.raft_node.backup.backup_disk import RECORD
from uring.raft_node.backup.note import NOTE
from uring.raft_node.store.directory import CONVERTING, JOURNAL, JOURNAL_NEW, LOCK, lock_directory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.file_permissions import DIRECTORY_MODE, make_private
from uring.raft_node.store.snapshots import DATABASE, DATABASE_NEW, DATABASE_OLD
from uring.server.recovery import admin_token
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists, is_dir

STAGING = "restoring"
REPLACED = "replaced-"
"""The prefix of the subdirectories with old data."""
MARKER = "FILES-REPLACED"
"""Keeps a node from starting on files that took the place of its own; see ``replaced_files.py``."""
BEHIND = "BEHIND-BACKUPS"
"""Remembers that a start was refused because of a later backup; see ``later_backups.py``."""
_NODE_FILES = (
    *(JOURNAL, JOURNAL_NEW, DATABASE, DATABASE_NEW, DATABASE_OLD, admin_token.FILE),
    *("log", "state", "format-1", CONVERTING, MARKER, BEHIND, NOTE, RECORD),
)
"""A node's files in either format, in the order in which they leave."""


def backup_dir_on_record(path: Path) -> str | None:
    """Return the backup folder of the node that has left MARKER or BEHIND in ``path``.

    It follows the file's first line, because the doctor of a service has no other way to know it.
    """
    for name in (MARKER, BEHIND):
        with suppress(OSError):
            if folder := (path / name).read_bytes().partition(b"\n")[2]:
                return os.fsdecode(folder)
    return None


def require_no_restore(path: Path) -> None:
    """Raise DirectoryError if a restore has begun in ``path``, which has no cluster's data."""
    if exists(path / STAGING):
        raise DirectoryError(
            f"{path}: a restore has not finished here, and the node would start empty; any earlier "
            'data is still inside, so delete nothing, and run the same "uring restore" again with '
            "--replace"
        )


def replace_data(path: Path, build: Callable[[Path], None]) -> str | None:
    """Move the data directory that ``build`` creates into ``path``.

    Returns the name of the subdirectory with the old data, if there was any.  Raises DirectoryError
    if a node is running there.
    """
    staging = path / STAGING
    new = staging / "new"
    created = [each for each in (staging, path / LOCK, path) if not exists(each)]
    with lock_directory(path):
        try:
            make_private(path, LOCK)
            staging.mkdir(DIRECTORY_MODE, exist_ok=True)
            sync_directory(path)
            shutil.rmtree(new, ignore_errors=True)
            build(new)
        except BaseException:
            # STAGING stays if an earlier restore left it, because that may have moved the old data.
            shutil.rmtree(new, ignore_errors=True)
            with suppress(OSError):
                for each in created:
                    (each.rmdir if is_dir(each) else each.unlink)()
            raise
        replaced = _set_aside(path)
        _move(node_files(new)[::-1], new, path)
        shutil.rmtree(staging)
        sync_directory(path)
    return replaced


def _set_aside(path: Path) -> str | None:
    # The fixed name lets a second attempt reunite the files that a crash has separated.
    partial = path / f"{REPLACED}partial"
    names = node_files(path)
    if set(names) & set(node_files(partial)):  # somebody has copied data back since that crash
        _name_by_time(partial)
    if not (names or exists(partial)):
        return None
    partial.mkdir(DIRECTORY_MODE, exist_ok=True)
    sync_directory(path)
    _move(names, path, partial)
    return _name_by_time(partial)


def _name_by_time(directory: Path) -> str:
    stem = REPLACED + time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    names = (f"{stem}-{number}" if number else stem for number in count())
    name = next(each for each in names if not exists(directory.with_name(each)))
    directory.rename(directory.with_name(name))
    sync_directory(directory.parent)
    return name


def node_files(path: Path) -> list[str]:
    return [name for name in _NODE_FILES if exists(path / name, follow_symlinks=False)]


def _move(names: list[str], source: Path, target: Path) -> None:
    for name in names:
        (source / name).rename(target / name)
        sync_directory(target)
        sync_directory(source)
