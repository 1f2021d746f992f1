"""Measures and smooths the load of a partition.

The load is averaged over 80 seconds.  This window shrinks when the load changes sharply, and grows
to five minutes if the load comes in rare bursts.
"""

import threading
from collections import deque
from itertools import islice
from statistics import fmean

from attrs import define, field

SAMPLE_SECONDS = 4.0
SAMPLES = 20
"""The number of samples that are averaged for a steady load."""
ERRATIC_SAMPLES = 75
"""The number of samples that are averaged for a bursty load."""
RECENT_SAMPLES = 4
STEP = 1.35
"""The load counts as changed only if recent samples differ from older ones by this factor."""
INHERITED_SAMPLES = 4
"""The load measured by the previous owner counts as this many samples in the average."""


@define(eq=False)
class LoadMeter:
    """Measures a partition's load per second, averaged since its last significant change.

    Averaging over a long period keeps partitions from moving needlessly, but reacts slowly to real
    changes.  The older samples are therefore dropped when all recent samples are well above or well
    below them.
    """

    _inherited: float | None = None
    """The load measured by the partition's previous owner, if any."""
    _sampled_at: float | None = field(default=None, init=False)
    _sum: float = field(default=0.0, init=False)
    _lock: threading.Lock = field(factory=threading.Lock, init=False)
    _samples: deque[float] = field(factory=lambda: deque(maxlen=ERRATIC_SAMPLES), init=False)
    """The sampled loads per second, newest first."""

    def add(self, amount: float) -> None:
        """Add ``amount`` to the current sample.  This method is thread-safe."""
        with self._lock:
            self._sum += amount

    def sample(self, now: float) -> None:
        """Take a sample.  Call this every SAMPLE_SECONDS.

        The first call only begins the measurement.  Work adds its load once it is done, so a sample
        that began with the work would be too low, and the next owner would inherit that error.
        """
        began = self._sampled_at
        samples = self._samples
        if began is not None and now - began < SAMPLE_SECONDS / 2:
            return
        with self._lock:
            amount = self._sum
            self._sum = 0.0
            self._sampled_at = now
        if began is None:
            return
        seconds = now - began
        rate = amount / seconds
        if not samples and self._inherited is not None:
            samples.extend([self._inherited] * INHERITED_SAMPLES)
        # If the event loop was blocked for several intervals, add one sample for each interval.
        samples.extendleft([rate] * min(SAMPLES, max(1, round(seconds / SAMPLE_SECONDS))))
        recent = list(islice(samples, RECENT_SAMPLES))
        older = list(islice(samples, RECENT_SAMPLES, SAMPLES))
        if older and (_is_above(recent, older) or _is_above(older, recent)):
            samples.clear()
            samples.extend(recent)

    def load(self) -> float | None:
        """Return the load to three significant digits, or None before the first sample."""
        if not self._samples:
            return None
        mean = fmean(self._samples)
        if min(self._samples) > 0 or max(self._samples) < 3 * mean:
            mean = fmean(list(islice(self._samples, SAMPLES)))
        return float(f"{mean:.3g}")


def _is_above(high: list[float], low: list[float]) -> bool:
    """Return whether the samples in ``high`` are clearly above those in ``low``.

    If ``low`` is the long list of older samples, its newest sample may overlap with ``high``,
    because it may have been taken while the load was changing.
    """
    if sum(high) * len(low) <= STEP * sum(low) * len(high):
        return False
    return min(high) > max(low) or (len(low) > RECENT_SAMPLES and min(high) > max(low[1:]))
