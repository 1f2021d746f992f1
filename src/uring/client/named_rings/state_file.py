"""The one file in a worker's directory, and its lock.  All functions block."""

from __future__ import annotations

import fcntl
import os

NAME = "ring.json"
_READ_BYTES = 1 << 20


class StateFile:
    """Creates ``directory`` if necessary, and locks it until :meth:`close`.

    Raises BlockingIOError if it is locked already.
    """

    def __init__(self, directory: str) -> None:
        self.path = os.path.join(directory, NAME)
        _create(directory)
        self._directory = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(self._directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BaseException:
            os.close(self._directory)
            raise

    def read(self) -> bytes | None:
        """Return the file's content, or None if the directory is new."""
        try:
            descriptor = os.open(self.path, os.O_RDONLY)
        except FileNotFoundError:
            return None
        try:
            return b"".join(iter(lambda: os.read(descriptor, _READ_BYTES), b""))
        finally:
            os.close(descriptor)

    def write(self, content: bytes) -> None:
        """Replace the file atomically, and return once the change is durable."""
        temporary = f"{self.path}.new"
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        try:
            while content:
                content = content[os.write(descriptor, content) :]
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
        os.replace(temporary, self.path)
        os.fsync(self._directory)

    def close(self) -> None:
        # Unlock explicitly, because a forked child may have a copy of the descriptor.
        fcntl.flock(self._directory, fcntl.LOCK_UN)
        os.close(self._directory)


def _create(directory: str) -> None:
    """Create a directory and its parents, so that they survive a power cut."""
    if os.path.isdir(directory):
        return
    parent = os.path.dirname(directory)
    _create(parent)
    os.makedirs(directory, exist_ok=True)
    descriptor = os.open(parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
