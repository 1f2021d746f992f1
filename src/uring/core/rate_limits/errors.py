"""The exception with which a rate limit refuses a call."""

from datetime import timedelta

from uring.core.recipes.argument_checks import check_seconds, check_text

REFILL_SECONDS_MAX = 100 * 366 * 24 * 3600
RETRY_SECONDS_MAX = 2 * REFILL_SECONDS_MAX


class RateLimited(Exception):
    """The rate limit has no room for the call within the ``wait`` time.

    If a job lets this exception propagate, the job is rescheduled for when the limit has room.
    That does not count as a failure.

    Postponed jobs try again every 30 seconds, at up to 20 jobs a second, so they notice if you
    raise the limit.  Callers that wait in ``acquire`` cannot starve them.

    :ivar name: The name of the rate limit.
    :ivar retry_after: How many seconds until the call would be allowed, unless another caller takes
        the slot first.
    """

    def __init__(self, name: str, retry_after: float | timedelta, interval: float = 0.0) -> None:
        super().__init__(name, retry_after, interval)
        self.name = check_text("the name of a rate limit", name)
        self.retry_after = check_seconds("retry_after", retry_after, 0, RETRY_SECONDS_MAX)
        self._interval = interval
        """The refused call's cost in seconds, or 0 if user code created this exception."""
        self._wait = 0.0
        self._next_slot_in = self.retry_after
        """Like ``retry_after``, but ignoring the other callers queued in this process."""

    def __str__(self) -> str:
        return f"the rate limit {self.name!r} is exhausted; retry in {self.retry_after:.3f} s"
