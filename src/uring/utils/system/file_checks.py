"""Checks for a file that raise OSError if they cannot tell.

``os.path`` and ``pathlib`` take any error, such as EACCES or EIO, for a missing file.
"""

import errno
import os
import stat
from pathlib import Path

type PathName = str | os.PathLike[str]


def exists(path: PathName, follow_symlinks: bool = True) -> bool:
    return _mode(path, follow_symlinks) is not None


def is_file(path: PathName) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: PathName) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def matching(folder: Path, pattern: str) -> list[Path]:
    """Like ``folder.glob``, which since Python 3.13 takes any error for an empty folder."""
    return [each for each in folder.iterdir() if each.match(pattern)] if is_dir(folder) else []


def _mode(path: PathName, follow_symlinks: bool = True) -> int | None:
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            raise
        return None
