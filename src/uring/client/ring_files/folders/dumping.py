"""Turns the files of a folder into pieces, and fails unless they form a consistent copy."""

import gc
import math
import os
import stat
import time
from collections.abc import Callable, Iterator
from functools import partial

from uring.client.ring_files.folders.files import (
    Snapshot,
    expose_mapped_writes,
    find_extents,
    is_dense,
    wait_for_next_tick,
)
from uring.client.ring_files.folders.pieces import (
    BLOCK_BYTES,
    END_OF_HOLE,
    PARTS_MAX,
    PIECE_BYTES,
    Check,
    Header,
    Part,
    add_manifest,
    damaged,
    describe,
    encode,
    space_for,
    split_checks,
)

RECHECK_SECONDS = 0.25
"""How often a dump checks whether the files have changed, so that it can fail early."""
_PAUSE_FACTOR = 20


class _Throttled:
    """Wraps a function, and skips calls so that it uses only a small share of the time."""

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
        wait_for_next_tick(snapshot.entries.values())
        try:
            yield from _read_pieces(snapshot)
        except FileNotFoundError, IsADirectoryError, NotADirectoryError:
            snapshot.check_unchanged()
            raise
        snapshot.check_closed()
        snapshot.check_unchanged()


def _read_pieces(snapshot: Snapshot) -> Iterator[bytes]:
    entries = {path: it for path, it in snapshot.entries.items() if path != snapshot.folder}
    if not entries:
        return
    size = sum(_space_needed(path, status) for path, status in entries.items())
    mode = snapshot.entries[snapshot.folder].st_mode
    header = Header(is_first=True, is_last=False, size=size, entries=len(entries), mode=mode)
    recheck = _Throttled(snapshot.check_unchanged, time.monotonic() + RECHECK_SECONDS)
    parts: list[Part] = []
    length = 0
    checks: list[Check] = []
    for path in entries:
        pending_checks = describe(snapshot, path)
        for part in _read_parts(snapshot, path):
            if length >= PIECE_BYTES or len(parts) >= PARTS_MAX:
                recheck()
                yield encode(header, parts)
                header.is_first = False
                parts.clear()
                length = 0
            parts.append(part)
            length += len(part.data)
            # Keep pace with the parts, so that the data is still cached and no piece takes long.
            checks += _take_until(pending_checks, part.offset + len(part.data))
        checks += pending_checks
    yield from _final_pieces(snapshot, header, parts, checks)


def _take_until(checks: Iterator[Check], end: int) -> Iterator[Check]:
    for check in checks:
        yield check
        if check.end >= end:
            break


def _final_pieces(
    snapshot: Snapshot, header: Header, parts: list[Part], checks: list[Check]
) -> Iterator[bytes]:
    # A vnode without pieces counts as empty, so the loss of its only piece would go unnoticed.
    if not parts:
        raise damaged(checks[0].path, "was not sent")
    pages = list(split_checks(checks))
    if header.is_first:
        pages.insert(0, [])
    snapshot.check_unchanged()  # the manifest makes the receiver publish the files
    yield from add_manifest(header, parts, pages)


def _space_needed(path: str, status: os.stat_result) -> int:
    if stat.S_ISDIR(status.st_mode):
        return BLOCK_BYTES
    if is_dense(status):
        return space_for(status.st_size)
    # The file has holes, or its file system compresses it, which the receiver's might not.
    with open(path, "rb", buffering=0) as file:
        extents = find_extents(file.fileno(), 0, status.st_size)
        return sum(space_for(end - start) for start, end in extents)


def _read_parts(snapshot: Snapshot, path: str) -> Iterator[Part]:
    status = snapshot.entries[path]
    size = status.st_size
    name = os.fsencode(path.removeprefix(snapshot.folder + os.sep))
    create_part = partial(Part, name, status.st_mode, status.st_mtime_ns)
    if stat.S_ISDIR(status.st_mode) or not size:
        yield create_part()
        return
    with open(path, "rb", buffering=0) as file:
        expose_mapped_writes(file.fileno())
        extents = list(find_extents(file.fileno(), 0, size))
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
