"""Copies live files to scratch space on the worker's own disk.

Only the child process may run this, because closing a file releases all of its process's locks on
it, including SQLite's.  Nothing here touches the backup's folder, which could hang.
"""

import os
import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from io import FileIO
from typing import NamedTuple, Protocol

from uring.client.ring_files.backups.shared.format import CHUNK_BYTES
from uring.client.ring_files.folders.files import (
    SQLITE_SUFFIXES,
    expose_mapped_writes,
    find_extents,
    remove_folder,
)
from uring.client.ring_files.folders.space import Reservation
from uring.utils.system.file_checks import exists

HEARTBEAT_SECONDS = 0.25
type Digests = dict[tuple[int, int], str]


class Heartbeat(Protocol):
    def __call__(self, holds_database: bool = False) -> None:
        """Tell the worker that the child is not hanging, and whether it has locked a database."""


class Changed(OSError):
    def __init__(self, event: str = "changed") -> None:
        super().__init__(f"it has {event} while it was being copied")


class Copy(NamedTuple):
    path: str
    size: int
    extents: list[tuple[int, int]]
    digests: Digests
    """The SHA-256 of each of the copy's chunks that is already hashed, by (offset, length)."""


def split_into_chunks(extents: Iterable[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Divide a file's (start, end) ranges into chunks, and yield each one's offset and length."""
    # Fixed boundaries keep unchanged chunks equal.
    for offset, end in extents:
        while offset < end:
            length = min(end - offset, CHUNK_BYTES - offset % CHUNK_BYTES)
            yield offset, length
            offset += length


def open_live(path: str) -> FileIO:
    # The flags keep a link or a named pipe that has just replaced the file from being read.
    extra = os.O_NOFOLLOW | os.O_NONBLOCK
    return FileIO(path, opener=lambda name, flags: os.open(name, flags | extra))


@contextmanager
def discarding_on_error(copy: str) -> Iterator[None]:
    """Delete a copy and its sidecars if the block fails, as the next file needs the space."""
    try:
        yield
    except Exception:
        for suffix in ("", *SQLITE_SUFFIXES):
            with suppress(FileNotFoundError):
                os.unlink(copy + suffix)
        raise


class Scratch:
    """Makes temporary copies of live files.  The caller must detect writes during a copy."""

    def __init__(self, folder: str, heartbeat: Heartbeat) -> None:
        self.heartbeat = heartbeat
        self._folder = folder

    def clear(self) -> None:
        if exists(self._folder, follow_symlinks=False):  # an idle vnode's pass does not create it
            remove_folder(self._folder)

    def new_path(self) -> str:
        with suppress(FileExistsError):
            os.mkdir(self._folder, 0o700)
        return os.path.join(self._folder, secrets.token_hex(8))

    def require_space(self, size: int) -> None:
        Reservation(self._folder, is_exact=False).require(size, 0)

    def copy_file(self, path: str) -> Copy:
        copy = self.new_path()
        with open_live(path) as source, discarding_on_error(copy):
            expose_mapped_writes(source.fileno())
            return self.copy_content(source, copy, self.heartbeat)

    def copy_content(
        self, source: FileIO, copy: str, before_chunk: Callable[[], None], size: int | None = None
    ) -> Copy:
        descriptor = source.fileno()
        if size is None:
            size = os.fstat(descriptor).st_size
        extents = list(find_extents(descriptor, 0, size))
        self.require_space(sum(end - start for start, end in extents))
        # After truncating an existing file, ext4 would write all of it to disk when it is closed.
        with open(copy, "xb") as target:
            target.truncate(size)
            for offset, length in split_into_chunks(extents):
                before_chunk()
                target.seek(offset)
                target.write(os.pread(descriptor, length, offset))
        return Copy(copy, size, extents, {})
