"""Measures the CPU time of this process and its descendants.

A shared server outlives its tests, so ``os.times`` alone would miss it.  Running descendants are
found in /proc, and so only on Linux.  Orphans are never counted.
"""

import os
from contextlib import suppress
from pathlib import Path

_TIMES = slice(11, 15)
"""The fields after a command's name with the time of a process and of its reaped children."""


class Meter:
    """Each reading covers the time since the previous one, including imports between tests."""

    def __init__(self):
        self._total = 0
        self._running = 0

    def read(self, uses_processes):
        """Only tests that use processes pay for them, which also saves thousands of searches."""
        if uses_processes:
            self._running = sum(map(_seconds_of, _descendants(os.getpid())))
        before, self._total = self._total, sum(os.times()[:4]) + self._running
        return max(0, self._total - before)


def _descendants(pid):
    for path in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            for child in path.read_text().split():
                yield child
                yield from _descendants(child)


def _seconds_of(pid):
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
        return sum(map(int, fields[_TIMES])) / os.sysconf("SC_CLK_TCK")
    return 0
