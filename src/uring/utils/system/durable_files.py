"""Makes files and directories survive a power cut.  All functions block, and can raise OSError."""

import errno
import os
import sys
from contextlib import suppress

if sys.platform != "win32":
    import fcntl

STAGED_SUFFIX = ".tmp"
"""Ends the name of a file that is still being written."""
_UNSUPPORTED = (errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY)


def sync(descriptor: int) -> None:
    """Make a file's content and metadata durable."""
    if not _try_full_sync(descriptor):
        os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Make a file's content and size durable, but not necessarily its timestamps."""
    if not _try_full_sync(descriptor):
        (getattr(os, "fdatasync", None) or os.fsync)(descriptor)


def _try_full_sync(descriptor: int) -> bool:
    """Use F_FULLFSYNC if it exists: on macOS, fsync leaves the data in the drive's cache."""
    if sys.platform != "win32" and (command := getattr(fcntl, "F_FULLFSYNC", None)):
        try:
            fcntl.fcntl(descriptor, command)
        except OSError as error:
            # After a disk error, a second sync could succeed although the data is lost.
            if error.errno not in _UNSUPPORTED:
                raise
        else:
            return True
    return False


def sync_directory(directory: str | os.PathLike[str]) -> None:
    """Make renames, creations and removals durable.  Windows has no call for this."""
    if sys.platform != "win32":
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync(descriptor)
        finally:
            os.close(descriptor)


def create_directory(directory: str, mode: int = 0o700) -> None:
    """Durably create a directory and its parents, all with ``mode``.  The path must be absolute."""
    if os.path.isdir(directory):
        return
    parent = os.path.dirname(directory)
    create_directory(parent, mode)
    os.makedirs(directory, mode, exist_ok=True)
    sync_directory(parent)


def write_new_file(path: str | os.PathLike[str], content: bytes, mode: int | None = None) -> None:
    """Create and sync a file, but not its directory.

    The file gets ``mode`` regardless of the umask.  By default, only its owner can read it.
    """
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        if sys.platform != "win32" and mode is not None:
            os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        sync(file.fileno())


def replace_file(path: str | os.PathLike[str], content: bytes, mode: int | None = None) -> None:
    """Replace a file that has a single writer, atomically and durably."""
    staged = os.fspath(path) + STAGED_SUFFIX
    with suppress(FileNotFoundError):
        os.unlink(staged)
    try:
        write_new_file(staged, content, mode)
        os.replace(staged, path)
    except OSError:
        with suppress(OSError):
            os.unlink(staged)
        raise
    sync_directory(os.path.dirname(path) or os.curdir)


def drop_cache(descriptor: int, start: int = 0) -> None:
    """Ask the kernel to write and evict the pages from ``start`` on, if it takes such advice."""
    _advise(descriptor, start, "POSIX_FADV_DONTNEED")


def disable_readahead(descriptor: int) -> None:
    _advise(descriptor, 0, "POSIX_FADV_RANDOM")


def _advise(descriptor: int, start: int, advice: str) -> None:
    if fadvise := getattr(os, "posix_fadvise", None):
        fadvise(descriptor, start, 0, getattr(os, advice))
