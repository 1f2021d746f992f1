"""Counts the file descriptors of this process."""

import errno
import math
import os
import sys
import time
from contextlib import suppress
from typing import NamedTuple

PLENTY = 10_000
"""With this many free descriptors, a process is assumed not to run out within a second."""
FILES_PER_REUSE = 100
"""Listing the open file descriptors is slow, so the result is reused: once for each this many that
are open, or that are free if those are fewer."""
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
    """Counts open descriptors.  Listing is slow, so a count is reused while enough are free."""

    def __init__(self) -> None:
        self._used = 0
        self._listed_at = -math.inf
        self._reuses = 0

    def __call__(self) -> Usage:
        limit = _read_limit()
        return Usage(_ask_kernel() or self._list_or_reuse(limit), limit)

    def _list_or_reuse(self, limit: int) -> int:
        now = time.monotonic()
        age = now - self._listed_at
        if age < 1 and self._reuses:
            self._reuses -= 1
        elif age >= (limit - self._used) // PLENTY:
            self._used = _count(limit)
            self._listed_at = now
            self._reuses = max(0, min(self._used, limit - self._used)) // FILES_PER_REUSE
        return self._used


def _ask_kernel() -> int:
    """Return the number of open files on Linux 6.2 and later, or else 0."""
    with suppress(OSError):
        return os.stat("/proc/self/fd").st_size if sys.platform == "linux" else 0
    return 0


def _read_limit() -> int:
    limit = os.sysconf("SC_OPEN_MAX") if hasattr(os, "sysconf") else -1
    return limit if 0 < limit < _UNLIMITED else _UNLIMITED


def _count(limit: int) -> int:
    try:
        return len(os.listdir("/dev/fd"))
    except OSError as error:
        # The listing needs a descriptor too.  A system without this folder never seems short.
        return limit if is_exhaustion(error) else 0
