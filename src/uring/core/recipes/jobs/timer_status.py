"""Computes the timer status that the REST API and the command line show."""

from attrs import frozen

from uring.core.recipes.jobs.schedules.views import OVERDUE_SECONDS
from uring.core.recipes.jobs.timer_limits import PublishedLimits

RUNNING = "running"
GIVEN_UP = "given up"


def is_late(start: int, now: int) -> bool:
    return start < now - OVERDUE_SECONDS * 1000


@frozen
class NextAttempt:
    """The facts that determine the status of a timer that is neither running nor given up."""

    start: int
    concurrency_key: str | None = None
    is_retry: bool = False
    is_snoozed: bool = False
    is_interrupted: bool = False
    """Whether the last attempt's worker died and no other worker has taken over the timer yet."""

    def status(self, limits: PublishedLimits, now: int) -> str:
        if self.start <= now:
            if limits.is_paused:
                return "paused"
            if limits.hold_back(self.concurrency_key) and not self.is_interrupted:
                return "limited"
        if is_late(self.start, now):
            return "late"
        if self.is_retry or self.is_interrupted:
            return "retrying"
        return "snoozed" if self.is_snoozed else "waiting"
