"""Measures the CPU time of this process and its descendants.

A shared server outlives its tests, so ``os.times`` alone would miss it.  Orphans are not counted.
"""

import os
from contextlib import suppress

import psutil


class Meter:
    """Each reading covers the time since the previous one, including imports between tests."""

    def __init__(self):
        self._total = 0
        self._running = 0

    def read(self, uses_processes):
        """Only tests that use processes pay for them, which also saves thousands of searches."""
        if uses_processes:
            self._running = sum(map(_seconds_of, psutil.Process().children(recursive=True)))
        before, self._total = self._total, sum(os.times()[:4]) + self._running
        return max(0, self._total - before)


def _seconds_of(process):
    """Return the time of a process, and of the children that it has reaped."""
    with suppress(psutil.Error):
        return sum(process.cpu_times()[:4])
    return 0
