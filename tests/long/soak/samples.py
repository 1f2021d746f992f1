"""The measurements of the soak, and their growth in its second half."""

import os
import re
from contextlib import suppress
from pathlib import Path
from statistics import fmean
from typing import NamedTuple

MEMORY, FILES, DISK = MEASURES = "anonymous memory, MB", "open files", "disk, MB"
GROWTH_MAX = 0.05
WINDOW = 0.2
"""The share of the run over which values are averaged.  Flushes and merges make the curves
saw-toothed, so that two single samples would say nothing."""


class Sample(NamedTuple):
    seconds: float
    turns: int
    process: str
    measure: str
    value: float


class Growth(NamedTuple):
    """A value at the middle of the run, and at its end."""

    middle: float
    end: float

    @property
    def share(self):
        return self.end / self.middle - 1

    def is_tolerable(self, measure):
        """A client has a dozen files, and a part of one is only a connection that lives longer."""
        return self.share < GROWTH_MAX or (measure == FILES and self.end - self.middle < 1)

    def __str__(self):
        return f"{self.middle:7.1f} to {self.end:7.1f} ({self.share:+6.1%})"


def measure(pid, data_dir=None):
    """Return the measures of a running process; only a node has a ``data_dir``."""
    status = Path(f"/proc/{pid}/status").read_text()
    kib = sum(map(int, re.findall(r"^(?:RssAnon|VmSwap):\s*(\d+)", status, re.MULTILINE)))
    found = {MEMORY: kib * 1024 / 1e6, FILES: len(os.listdir(f"/proc/{pid}/fd"))}
    if data_dir is not None:
        found[DISK] = disk_bytes(data_dir) / 1e6
    return found


def disk_bytes(directory):
    size = 0
    for folder, _, names in os.walk(directory):
        for name in names:
            with suppress(FileNotFoundError):  # LevelDB has merged it meanwhile
                size += Path(folder, name).stat().st_blocks * 512
    return size


def curves(samples):
    """Return the points (turns, value) for each measure and process."""
    found = {}
    for each in samples:
        found.setdefault((each.measure, each.process), []).append((each.turns, each.value))
    return found


def growth(points, turns, summary=fmean):
    """Compare the window before the middle of a run of ``turns`` with that before its end.

    The windows are half of the run apart, so steady growth is not underestimated.
    """

    def before(share):
        first, last = (share - WINDOW) * turns, share * turns
        return summary(value for at, value in points if first < at <= last)

    return Growth(before(0.5), before(1))
