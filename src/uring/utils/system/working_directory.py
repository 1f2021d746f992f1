"""Resolves paths against a working directory that a deployment can move or relink."""

import os
from contextlib import suppress
from pathlib import Path


def anchored(path: str) -> str:
    """Return ``path`` such that it stays the same if the working directory changes or moves."""
    try:
        os.stat(os.getcwd())
    except OSError:  # The user may enter the working directory, but not its parents.
        return path
    return str(Path(path).absolute())


def spelled(path: str) -> str:
    """Return ``path`` with the symbolic links by which the shell entered the working directory."""
    with suppress(KeyError, OSError):
        if os.path.samefile(os.environ["PWD"], os.curdir):
            return os.path.join(os.environ["PWD"], path)
    return anchored(path)
