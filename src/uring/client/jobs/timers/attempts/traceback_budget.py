"""Limits how many timers get a traceback, which can be twenty times as large as the timer."""

from collections.abc import Callable

from uring.client.jobs.results import Result
from uring.core.recipes.jobs.timers import Record

BURST = 20
REFILL_SECONDS = 600.0
CLASSES_MAX = 16


class TracebackBudget:
    """A token bucket for each exception class, so that an outage does not hide an unrelated bug."""

    def __init__(self, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._full_at: dict[str, float] = {}

    def settle(self, begun: Record, result: Result) -> bool:
        """Account for the end of an attempt, and return whether the timer may have a traceback."""
        if begun.traceback is not None:
            if result.error is None and not result.is_blocked:
                self._give_back(self._bucket(begun.error))
            return True
        return result.traceback is None or self._take(self._bucket(result.error))

    def _bucket(self, error: str | None) -> str:
        name = (error or "").partition(":")[0]
        return name if name in self._full_at or len(self._full_at) < CLASSES_MAX else ""

    def _take(self, bucket: str) -> bool:
        now = self._seconds()
        full_at = max(now, self._full_at.get(bucket, now))
        if full_at > now + (BURST - 1) * REFILL_SECONDS:
            return False
        self._full_at[bucket] = full_at + REFILL_SECONDS
        return True

    def _give_back(self, bucket: str) -> None:
        if bucket in self._full_at:
            self._full_at[bucket] -= REFILL_SECONDS
