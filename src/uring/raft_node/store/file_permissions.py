"""File permissions that keep a data directory's keys and values private to its owner."""

import os
import stat
from contextlib import suppress
from pathlib import Path

DIRECTORY_MODE = 0o700
FILE_MODE = 0o600


def make_private(directory: Path, *own: str) -> None:
    """Restrict ``directory`` to its owner, unless it contains files that are not listed in ``own``.

    A mounted volume may belong to root, or hold files that other programs need.  Such a directory
    is left unchanged.  The data stays private even then, because the journal and the database have
    restrictive permissions of their own.
    """
    if set(os.listdir(directory)) <= {*own, "lost+found"}:
        with suppress(PermissionError):
            directory.chmod(DIRECTORY_MODE)


def is_exposed(directory: Path) -> bool:
    """Return whether the permissions of a data directory let other users read its data."""
    try:
        found = directory.stat()
    except OSError:
        return False
    is_open = bool(found.st_mode & (stat.S_IXGRP | stat.S_IXOTH))
    with suppress(OSError):
        journal = (directory / "journal").stat()
        # The node cannot restrict a directory that another user owns.  Such a directory counts as
        # exposed only if the journal in it is readable by others too.
        if journal.st_uid != found.st_uid:
            return is_open and bool(journal.st_mode & (stat.S_IRGRP | stat.S_IROTH))
    return is_open
