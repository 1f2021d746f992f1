"""Advisory locks on files and folders.  They need POSIX."""

from __future__ import annotations

import sys

if sys.platform != "win32":
    import fcntl


def try_lock(descriptor: int) -> bool:
    """Lock an open file exclusively, or return False if it is already locked.

    The lock lasts until the descriptor and all its copies are closed, including those in child
    processes.  Raises OSError if the file system has no locks.
    """
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
