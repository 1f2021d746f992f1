"""Lists and deletes a folder, in which other programs may create and delete files meanwhile."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import suppress

from uring.utils.system.durable_files import sync_directory

LITESTREAM_SUFFIX = "-litestream"
"""Litestream keeps its metadata for the database NAME in the folder .NAME-litestream."""
SQLITE_HEADER = b"SQLite format 3\0"
SQLITE_SUFFIXES = ("-wal", "-shm", "-journal")
"""SQLite appends these to a database's name for its sidecar files."""
_REMOVAL_PASSES = 3
_SHOWN_LENGTH = 120


class UnsupportedFile(OSError):
    pass


def shown(path: str) -> str:
    """Return the end of a path, so that a failure's reason has room for the cause."""
    text = repr(path)[1:-1]
    return text if len(text) <= _SHOWN_LENGTH else f"...{text[-_SHOWN_LENGTH:]}"


def database_of(name: str) -> str | None:
    """Return the database of which ``name`` would be a sidecar file."""
    return name.rpartition("-")[0] if name.endswith(SQLITE_SUFFIXES) else None


def has_folder(folder: str) -> bool:
    """Return whether ``folder`` exists.  Raises UnsupportedFile if something else is there."""
    try:
        _check_kind(folder, os.lstat(folder), may_be_file=False)
    except FileNotFoundError:
        return False
    return True


def is_incidental(name: str) -> bool:
    """Return whether an entry is hidden, or belongs to a new volume."""
    return name.startswith(".") or name == "lost+found"


def is_vacant(folder: str) -> bool:
    return all(map(is_incidental, os.listdir(folder)))


def walk(folder: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield ``folder`` and everything in it, parents first.  Raises UnsupportedFile."""
    pending = [folder]
    while pending:
        path = pending.pop()
        try:
            status = os.lstat(path)
            names = os.listdir(path) if stat.S_ISDIR(status.st_mode) else []
        except FileNotFoundError:
            continue
        pending += (os.path.join(path, name) for name in sorted(names, reverse=True))
        _check_kind(path, status, may_be_file=path != folder)
        yield path, status


def _check_kind(path: str, status: os.stat_result, may_be_file: bool) -> None:
    if not (stat.S_ISDIR(status.st_mode) or (may_be_file and stat.S_ISREG(status.st_mode))):
        kind = "a symbolic link" if stat.S_ISLNK(status.st_mode) else "a special file"
        if stat.S_ISREG(status.st_mode):
            kind = "a file in the place of a vnode's folder"
        raise UnsupportedFile(
            f"{shown(path)} is {kind}, which FolderStorage cannot move; remove it"
        )


def has_files(folder: str) -> bool:
    return any(stat.S_ISREG(status.st_mode) for _, status in walk(folder))


def remove_folder(folder: str) -> None:
    """Delete a folder, except for what another program keeps adding.  Raises UnsupportedFile.

    The caller must sync the folder's parent.
    """
    for _ in range(_REMOVAL_PASSES):
        _remove_entries(dict(walk(folder)))
    for path, status in walk(folder):
        if stat.S_ISDIR(status.st_mode):
            with suppress(FileNotFoundError):
                sync_directory(path)


def _remove_entries(entries: dict[str, os.stat_result]) -> None:
    folders = [path for path, status in entries.items() if stat.S_ISDIR(status.st_mode)]
    for path in folders:
        if not entries[path].st_mode & stat.S_IWUSR:
            os.chmod(path, stat.S_IRWXU)
    # Short names go first, so that no backup tool finds a database without its log.
    for path in sorted(entries.keys() - folders, key=len):
        with suppress(FileNotFoundError):
            os.unlink(path)
    for path in reversed(folders):
        try:
            os.rmdir(path)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTEMPTY, errno.EEXIST):
                raise
