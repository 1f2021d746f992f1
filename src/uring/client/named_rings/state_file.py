"""Locks a worker's directory, and reads and writes its file ``ring.json``.  All functions block.

A worker must be able to change its copy states on a full disk, or it could neither hand data over
nor drop it.  So a write allocates nothing: it overwrites a spare file, which then swaps names with
the current one.  Both are padded with spaces, which JSON ignores.  ``ring.json`` is always complete
and current, so a reader needs to know nothing of the spare.
"""

import fcntl
import os
from contextlib import suppress
from weakref import WeakSet

from uring.utils.system.durable_files import create_directory, sync
from uring.utils.system.file_checks import exists

NAME = "ring.json"
_READ_BYTES = 1 << 20
_locked: WeakSet[StateFile] = WeakSet()


class StateFile:
    """The state file in a worker's directory, which it creates if necessary, and keeps locked.

    Raises BlockingIOError if the directory is locked already.
    """

    def __init__(self, directory: str) -> None:
        self.path = os.path.join(directory, NAME)
        self._spare = f"{self.path}.spare"
        self._previous = f"{self.path}.previous"
        self._used: int | None = None
        """The size of the current file without its padding, or None if that is unknown."""
        self._used_in_spare: int | None = None
        create_directory(directory)
        self._directory = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(self._directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BaseException:
            os.close(self._directory)
            raise
        _locked.add(self)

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

    def write(self, content: bytes, reserve: int) -> None:
        """Replace the file atomically, and return once the change is durable.

        If there is space, reserve enough for later writes of up to ``reserve`` bytes.
        """
        used = self._used
        used_in_spare = self._used_in_spare
        self._used = None  # in case this write fails
        self._used_in_spare = None
        if used is None:
            self._finish_interrupted_swap()
        descriptor = self._open_spare()
        try:
            size = os.fstat(descriptor).st_size
            _write_all(descriptor, content.ljust(size if used_in_spare is None else used_in_spare))
            _pad(descriptor, reserve)
            sync(descriptor)
        finally:
            os.close(descriptor)
        self._swap()
        with suppress(OSError):
            descriptor = self._open_spare()
            try:
                _pad(descriptor, reserve)
            finally:
                os.close(descriptor)
        self._used = len(content)
        self._used_in_spare = used

    def _open_spare(self) -> int:
        with suppress(FileNotFoundError):
            # Never overwrite a file that has another name, such as one in a backup.
            if os.stat(self._spare).st_nlink > 1:
                os.unlink(self._spare)
        return os.open(self._spare, os.O_WRONLY | os.O_CREAT, 0o600)

    def _swap(self) -> None:
        with suppress(OSError):  # the directory is new, or its file system has no hard links
            os.link(self.path, self._previous)
        os.replace(self._spare, self.path)
        sync(self._directory)
        with suppress(FileNotFoundError):
            os.replace(self._previous, self._spare)

    def _finish_interrupted_swap(self) -> None:
        # Until this sync, a power cut could make the previous file current again.
        sync(self._directory)
        with suppress(FileNotFoundError):
            if exists(self._spare):
                os.unlink(self._previous)
            else:
                os.replace(self._previous, self._spare)

    def close(self) -> None:
        if self in _locked:
            # Unlock explicitly, because a child that C code has forked may have the descriptor.
            fcntl.flock(self._directory, fcntl.LOCK_UN)
            self._forget()

    def _forget(self) -> None:
        _locked.discard(self)
        os.close(self._directory)


def _close_in_child() -> None:
    """After a fork, close the child's descriptors, so that it cannot keep the directory locked.

    It must not unlock them, because that would release the parent's lock as well.
    """
    for each in list(_locked):
        with suppress(OSError):  # the program may have closed all of its descriptors
            each._forget()


os.register_at_fork(after_in_child=_close_in_child)


def _write_all(descriptor: int, content: bytes) -> None:
    while content:
        content = content[os.write(descriptor, content) :]


def _pad(descriptor: int, size: int) -> None:
    with suppress(OSError):
        _write_all(descriptor, b" " * (size - os.lseek(descriptor, 0, os.SEEK_END)))
