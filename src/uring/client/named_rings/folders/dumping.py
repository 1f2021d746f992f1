"""Turns the files of a folder into pieces, and fails unless they form a consistent copy."""

from __future__ import annotations

import errno
import gc
import math
import os
import stat
import time
from collections.abc import Callable, Iterator
from functools import partial

from uring.client.named_rings.folders.pieces import (
    BLOCK_BYTES,
    END_OF_HOLE,
    PARTS_MAX,
    PIECE_BYTES,
    Header,
    Part,
    encode,
    space_for,
)
from uring.client.named_rings.folders.snapshot import Snapshot

RECHECK_SECONDS = 0.25
"""How often a dump looks for changes, so that a futile one ends early."""
_PAUSE_FACTOR = 20
_STAT_BLOCK_BYTES = 512


class _Throttled:
    """Skips calls of a function, so that it takes only a small share of the time."""

    def __init__(self, function: Callable[[], object], due_at: float = -math.inf) -> None:
        self._function = function
        self._due_at = due_at

    def __call__(self) -> None:
        began = time.monotonic()
        if began >= self._due_at:
            self._function()
            pause = _PAUSE_FACTOR * (time.monotonic() - began)
            self._due_at = began + max(pause, RECHECK_SECONDS)


class Dumper:
    def __init__(self) -> None:
        self._collect_garbage = _Throttled(gc.collect)

    def dump(self, folder: str) -> Iterator[bytes]:
        snapshot = Snapshot(folder)
        if snapshot.find_open_file():
            # A SQLite connection that nobody has closed stays open until it is collected.
            self._collect_garbage()
            snapshot = Snapshot(folder)
            snapshot.check_closed()
        snapshot.wait_for_next_tick()
        try:
            yield from _read_pieces(snapshot)
        except (FileNotFoundError, IsADirectoryError, NotADirectoryError):
            snapshot.check_unchanged()
            raise
        snapshot.check_closed()
        snapshot.check_unchanged()


def _read_pieces(snapshot: Snapshot) -> Iterator[bytes]:
    entries = {path: it for path, it in snapshot.entries.items() if path != snapshot.folder}
    size = sum(_space_needed(path, status) for path, status in entries.items())
    header = Header(is_first=True, is_last=False, size=size, entries=len(entries))
    recheck = _Throttled(snapshot.check_unchanged, time.monotonic() + RECHECK_SECONDS)
    parts: list[Part] = []
    length = 0
    for path in entries:
        for part in _read_parts(snapshot, path):
            if length >= PIECE_BYTES or len(parts) >= PARTS_MAX:
                recheck()
                yield encode(header, parts)
                header.is_first = False
                parts.clear()
                length = 0
            parts.append(part)
            length += len(part.data)
    if parts:
        snapshot.check_unchanged()  # the last piece makes the receiver publish the files
        header.is_last = True
        yield encode(header, parts)


def _space_needed(path: str, status: os.stat_result) -> int:
    if stat.S_ISDIR(status.st_mode):
        return BLOCK_BYTES
    if status.st_blocks * _STAT_BLOCK_BYTES >= status.st_size:
        return space_for(status.st_size)
    # The file has holes, or its file system compresses it, which the receiver's might not.
    with open(path, "rb", buffering=0) as file:
        return sum(space_for(end - start) for start, end in _extents(file.fileno(), status.st_size))


def _read_parts(snapshot: Snapshot, path: str) -> Iterator[Part]:
    status = snapshot.entries[path]
    size = status.st_size
    name = os.fsencode(path.removeprefix(snapshot.folder + os.sep))
    create_part = partial(Part, name, status.st_mode, status.st_mtime_ns)
    if stat.S_ISDIR(status.st_mode) or not size:
        yield create_part()
        return
    with open(path, "rb", buffering=0) as file:
        extents = list(_extents(file.fileno(), size))
        begins_with_hole = not extents or extents[0][0] > 0
        ends_with_hole = not extents or extents[-1][1] < size
        if begins_with_hole:
            yield create_part(is_last=False)
        for offset, end in extents:
            while offset < end:
                data = os.pread(file.fileno(), min(PIECE_BYTES, end - offset), offset)
                if not data:
                    raise snapshot.changed(path, "changed")
                yield create_part(offset, memoryview(data), is_last=offset + len(data) == size)
                offset += len(data)
        if ends_with_hole:
            yield create_part(size - 1, END_OF_HOLE)


def _extents(descriptor: int, size: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each range that is not a hole."""
    end = 0
    while end < size:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
            end = os.lseek(descriptor, start, os.SEEK_HOLE)
        except (OSError, AttributeError) as error:
            is_rest_a_hole = isinstance(error, OSError) and error.errno == errno.ENXIO
            if not is_rest_a_hole:  # this system cannot find holes
                yield end, size
            return
        yield min(start, size), min(end, size)
