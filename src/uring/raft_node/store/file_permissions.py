"""Only its owner may read a data directory, which has all keys and values."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

DIRECTORY_MODE = 0o700
FILE_MODE = 0o600


def make_private(directory: Path, *own: str) -> None:
    """Close a directory to other users, unless it has more files than those named ``own``.

    A volume may belong to root, and other programs may need their files.  Such a directory stays as
    it is, so the journal and the database also have private modes themselves.
    """
    if set(os.listdir(directory)) <= {*own, "lost+found"}:
        with suppress(PermissionError):
            directory.chmod(DIRECTORY_MODE)


def is_exposed(directory: Path) -> bool:
    """Tell whether the modes of a data directory let other users read in it."""
    try:
        found = directory.stat()
    except OSError:
        return False
    is_open = bool(found.st_mode & (stat.S_IXGRP | stat.S_IXOTH))
    with suppress(OSError):
        journal = (directory / "journal").stat()
        if journal.st_uid != found.st_uid:  # the node cannot close this volume, only its own files
            return is_open and bool(journal.st_mode & (stat.S_IRGRP | stat.S_IROTH))
    return is_open
