"""Counts the file descriptors of this process."""

from __future__ import annotations

import errno
import math
import os
import time
from typing import NamedTuple

PLENTY = 10_000
"""More descriptors than a process is expected to open in one second."""
_UNLIMITED = 1 << 20


class Usage(NamedTuple):
    used: int
    limit: int

    @property
    def free(self) -> int:
        return self.limit - self.used


def is_exhaustion(error: BaseException) -> bool:
    return isinstance(error, OSError) and error.errno == errno.EMFILE


class DescriptorCounter:
    """Counting takes longer with each open file, so a count is reused while plenty are free."""

    def __init__(self) -> None:
        self._used = 0
        self._counted_at = -math.inf

    def __call__(self) -> Usage:
        limit = _read_limit()
        now = time.monotonic()
        if now >= self._counted_at + (limit - self._used) // PLENTY:
            self._used = _count(limit)
            self._counted_at = now
        return Usage(self._used, limit)


def _read_limit() -> int:
    limit = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    return limit if 0 < limit < _UNLIMITED else _UNLIMITED


def _count(limit: int) -> int:
    try:
        return len(os.listdir("/dev/fd"))
    except OSError as error:
        # The listing needs a descriptor too.  A system without this folder never seems short.
        return limit if is_exhaustion(error) else 0
