"""A pipe that hangs up once this process and all of its Python descendants have exited.

A forked child inherits the writing end.  ``multiprocessing`` passes it to a child of ``spawn`` or
``forkserver``, but not to the fork server or the resource tracker, which do no work.  Programs that
``subprocess`` starts do not get it.  The pipe is created on import, because a process pool can be
older than any client.
"""

import os
import sys
from contextlib import suppress
from typing import Any, NamedTuple


class _End(NamedTuple):
    descriptor: int
    inode: int

    @classmethod
    def of(cls, descriptor: int) -> _End:
        return cls(descriptor, os.fstat(descriptor).st_ino)

    def is_open(self) -> bool:
        """A daemon may have closed all descriptors, and then reused this number."""
        with suppress(OSError):
            return self == self.of(self.descriptor)
        return False


class _Writers(list[_End]):
    """The writing ends of this process's pipe and of its ancestors' pipes."""

    def __reduce__(self) -> tuple[Any, ...]:
        from multiprocessing.reduction import DupFd

        reading_end()  # a forked process has no pipe of its own yet
        return _inherit, ([DupFd(each.descriptor) for each in self if each.is_open()],)


_writers = _Writers()
_readers: dict[int, _End] = {}
"""The reading ends, by process ID."""


def _inherit(duplicates: list[Any]) -> _Writers:
    _writers.extend(_End.of(each.detach()) for each in duplicates)
    return _writers


def reading_end() -> int:
    """Return the descriptor that hangs up.  The caller must not close it."""
    from multiprocessing import current_process  # only Linux pays for the import

    pid = os.getpid()
    if pid in _readers and not _readers[pid].is_open():
        _readers.pop(pid, None)
    if pid not in _readers:
        reader, writer = map(_End.of, os.pipe())
        _writers.append(writer)
        _readers.setdefault(pid, reader)  # another thread may have been faster
    # The multiprocessing module copies this dictionary into each new child process.
    getattr(current_process(), "_config", {})[__name__] = _writers
    return _readers[pid].descriptor


def writing_ends() -> list[int]:
    """Return the descriptors to pass to another program that is to count as a descendant."""
    if sys.platform == "linux":
        reading_end()  # a forked process has no pipe of its own yet
    return [each.descriptor for each in _writers if each.is_open()]


if sys.platform == "linux":
    reading_end()
    os.register_at_fork(before=reading_end)
