"""Writes the parts of a piece to their files."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import groupby

from uring.client.named_rings.folders.checks import damaged
from uring.client.named_rings.folders.pieces import BLOCK_BYTES, END_OF_HOLE, Part, space_for
from uring.utils.system.durable_files import sync, sync_directory

SYNC_BYTES = 16 << 20
"""A large file is synced at such intervals, so that no single sync takes long."""
_ZEROS = bytes(BLOCK_BYTES)
_MISPLACED = (errno.ENOENT, errno.EINVAL, errno.EFBIG)
"""The errors for a part whose file has no beginning, or whose offset is impossible."""


def create_subfolder(path: str, mode: int) -> None:
    """Create a folder that its owner can fill.  :func:`finish_subfolders` sets its real mode."""
    os.makedirs(path, mode & 0o777 | stat.S_IRWXU, exist_ok=True)
    _set_folder_mode(path, mode | stat.S_IRWXU)  # an earlier attempt may have made it read-only


def finish_subfolders(modes: Mapping[str, int]) -> None:
    """Give filled folders their modes, deepest first.  The caller must sync them."""
    for path in sorted(modes, reverse=True):
        with suppress(FileNotFoundError):  # a sidecar may already have reset its metadata
            _set_folder_mode(path, modes[path] | stat.S_IRUSR | stat.S_IXUSR)


def _set_folder_mode(path: str, mode: int) -> None:
    current = os.stat(path).st_mode
    if (current ^ mode) & 0o777:
        # An inherited setgid bit is how a shared root passes on its group.
        os.chmod(path, mode & 0o777 | current & stat.S_ISGID)


def set_attributes(descriptor: int, mode: int, modified_ns: int) -> None:
    os.fchmod(descriptor, mode & 0o777 | stat.S_IRUSR)
    os.utime(descriptor, ns=(modified_ns, modified_ns))


class PieceWriter:
    def __init__(self, parts: Sequence[Part]) -> None:
        self.parts = parts
        # Workers of 0.11 send holes as zeros.
        find_ranges = _nonzero_ranges if parts[0].header is None else _sent_ranges
        self._ranges = [list(find_ranges(part.data)) for part in parts]
        folders = sum(stat.S_ISDIR(part.mode) for part in parts)
        lengths = (end - start for ranges in self._ranges for start, end in ranges)
        self.size = folders * BLOCK_BYTES + sum(map(space_for, lengths))
        """The disk space that the piece needs."""
        self.entries = sum(part.is_last for part in parts)

    def write_files(self, paths: Sequence[str]) -> None:
        """Write each part of a file to its path, and sync the files that are complete."""
        complete = []
        for path, part, ranges in zip(paths, self.parts, self._ranges, strict=True):
            if not stat.S_ISDIR(part.mode):
                with _naming_errors(part):
                    _write_part(path, part, ranges)
                if part.is_last:
                    complete.append((path, part))
        # Syncing after all writes lets the file system commit them together.
        for path, part in complete:
            with _naming_errors(part), open(path, "rb", buffering=0) as file:
                sync(file.fileno())

    def write_in_place(self, paths: Sequence[str]) -> None:
        """Also create the subfolders, and make the names durable."""
        for path, part in zip(paths, self.parts, strict=True):
            if stat.S_ISDIR(part.mode):
                create_subfolder(path, part.mode)
        self.write_files(paths)
        for parent in dict.fromkeys(map(os.path.dirname, paths)):
            sync_directory(parent)


@contextmanager
def _naming_errors(part: Part) -> Iterator[None]:
    """Name the real file, because a staged file's name means nothing to the user."""
    try:
        yield
    except OSError as error:
        if error.errno in _MISPLACED:
            fault = f"cannot be written at byte {part.offset} ({error.strerror})"
            raise damaged(part.path, fault) from error
        raise


def _sent_ranges(data: memoryview) -> Iterator[tuple[int, int]]:
    if data != END_OF_HOLE:
        yield 0, len(data)


def _nonzero_ranges(view: memoryview) -> Iterator[tuple[int, int]]:
    data = bytes(view)  # comparing views is much slower
    blocks = range(0, len(data), BLOCK_BYTES)
    for is_zero, group in groupby(blocks, lambda start: data.startswith(_ZEROS, start)):
        if not is_zero:
            starts = list(group)
            yield starts[0], min(starts[-1] + BLOCK_BYTES, len(data))


def _write_part(path: str, part: Part, ranges: Sequence[tuple[int, int]]) -> None:
    flags = os.O_WRONLY | os.O_NOFOLLOW | (0 if part.offset else os.O_CREAT | os.O_TRUNC)
    length = part.offset + len(part.data)
    with open(os.open(path, flags, 0o600), "wb") as file:
        for start, end in ranges:
            file.seek(part.offset + start)
            file.write(part.data[start:end])
        file.flush()
        if file.tell() < length:
            file.truncate(length)
        if part.is_last:
            set_attributes(file.fileno(), part.mode, part.modified_ns)
        elif length // SYNC_BYTES > part.offset // SYNC_BYTES:
            sync(file.fileno())
