"""Tells a sparse file's data from its holes."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator

_STAT_BLOCK_BYTES = 512


def used_bytes(status: os.stat_result) -> int:
    return status.st_blocks * _STAT_BLOCK_BYTES


def is_dense(status: os.stat_result) -> bool:
    """Return whether a file uses disk space for all of its length."""
    return used_bytes(status) >= status.st_size


def find_extents(descriptor: int, start: int, stop: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each range between two offsets that is not a hole."""
    end = start
    while end < stop:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
            if start >= stop:
                return
            end = os.lseek(descriptor, start, os.SEEK_HOLE)
        except (OSError, AttributeError) as error:
            is_rest_a_hole = isinstance(error, OSError) and error.errno == errno.ENXIO
            if not is_rest_a_hole:  # this system cannot find holes
                yield end, stop
            return
        yield start, min(end, stop)
