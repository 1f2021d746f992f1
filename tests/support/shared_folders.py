"""Folders that all workers of a run share, for files that are expensive to create."""

import atexit
import fcntl
import os
import shutil
import tempfile
from contextlib import contextmanager
from functools import cache
from pathlib import Path

VARIABLE = "TEST_SHARED_FOLDER"
"""``tests.runner`` sets it.  Under plain trial, each process has its own folders."""


@cache
def _root():
    root = os.environ.get(VARIABLE)
    if not root:
        root = tempfile.mkdtemp(prefix="uring-shared-")
        atexit.register(shutil.rmtree, root)
    return Path(root)


@contextmanager
def locked_folder(name):
    """Yield a folder, and make other workers wait for it until the end of the block."""
    folder = _root() / name
    folder.mkdir(parents=True, exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield folder


def built_once(name, build):
    """Return a folder that ``build(folder)`` has filled.  Tests must not change it."""
    with locked_folder(name) as folder:
        done = Path(f"{folder}.done")
        if not done.exists():
            build(folder)
            done.touch()
    return folder
