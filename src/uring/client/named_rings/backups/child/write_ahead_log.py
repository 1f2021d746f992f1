"""Reads the frames' headers in SQLite's write-ahead log.  Only SQLite decides which are valid.

The offsets are from SQLite's document "Database File Format".
"""

from __future__ import annotations

import os
from bisect import bisect_left
from typing import NamedTuple

HEADER_BYTES = 32
_PAGE_SIZE = slice(8, 12)
_SALTS = slice(16, 24)
_FRAME_HEADER_BYTES = 24
_FRAME_PAGE_NUMBER = slice(0, 4)
_FRAME_COMMIT_MARK = slice(4, 8)
_FRAME_SALTS = slice(8, 16)


class Changes(NamedTuple):
    ranges: set[tuple[int, int]]
    """The start and the end in the database of each page that the frames can write to."""
    end: int
    """Where the last commit or the header ends.  The frames after it can still be committed."""


def used_size(descriptor: int, header: bytes) -> int:
    """A log keeps its largest size, but frames from before its last start have other salts."""
    size = os.fstat(descriptor).st_size

    def is_unused(frame: int) -> bool:
        return os.pread(descriptor, _FRAME_HEADER_BYTES, frame)[_FRAME_SALTS] != header[_SALTS]

    frames = range(HEADER_BYTES, size, _FRAME_HEADER_BYTES + int.from_bytes(header[_PAGE_SIZE]))
    # The search ends at an unused frame, and every committed one precedes all of those.
    return min(size, frames.start + frames.step * bisect_left(frames, True, key=is_unused))


def read_changes(log: str, start: int) -> Changes:
    """Read the whole frames from ``start``, which is 0 or the ``end`` of an earlier call."""
    ranges = set()
    end = max(start, HEADER_BYTES)
    with open(log, "rb", buffering=0) as file:
        page_bytes = int.from_bytes(file.read(HEADER_BYTES)[_PAGE_SIZE])
        frame_bytes = _FRAME_HEADER_BYTES + page_bytes
        last = os.fstat(file.fileno()).st_size - frame_bytes
        for frame in range(end, last + 1, frame_bytes):
            header = os.pread(file.fileno(), _FRAME_HEADER_BYTES, frame)
            page_end = int.from_bytes(header[_FRAME_PAGE_NUMBER]) * page_bytes
            ranges.add((page_end - page_bytes, page_end))
            if any(header[_FRAME_COMMIT_MARK]):
                end = frame + frame_bytes
    return Changes(ranges, end)
