"""The clock by which earlier states expire, so that a wrong system clock cannot delete them."""

from __future__ import annotations

import time
from collections.abc import Collection

from uring.client.named_rings.backups.records import Progress


class BackupClock:
    """Starts at the Unix time of a backup's creation, and runs only while a worker does.

    Each record stores a Unix time, and the *lag* of this clock behind it.
    """

    def __init__(self, progress: Collection[Progress]) -> None:
        # 0.13.0 has no such clock, so this one continues from its last pass.
        passes = (each.began for worker in progress for each in worker.passes.values())
        start = min(time.time(), max(passes, default=time.time()))
        self._offset = max(_readings(progress), default=start) - time.monotonic()

    def catch_up(self, progress: Collection[Progress]) -> None:
        """A suspended machine's clock falls behind those of the other workers."""
        self._offset += max([0.0, *(each - self.now() for each in _readings(progress))])

    def now(self) -> float:
        return time.monotonic() + self._offset

    def lag(self) -> float:
        return time.time() - self.now()

    def age_of(self, unix_time: float, lag: float) -> float:
        """Return the lower age by the two clocks, unless the Unix time is in the future."""
        age = max(0.0, self.now() - (unix_time - lag))
        unix_age = time.time() - unix_time
        return age if unix_age < 0 else min(age, unix_age)


def _readings(progress: Collection[Progress]) -> list[float]:
    return [each.time - each.lag for each in progress if not each.is_of_0_13]
