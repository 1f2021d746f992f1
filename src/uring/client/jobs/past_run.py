"""An entry in the history of a schedule or a timer."""

from datetime import datetime
from typing import Any

from attrs import frozen

from uring.core.recipes.jobs.retry_and_crash_rules import Outcome


@frozen
class PastRun:
    """An entry in the history of a schedule or timer: a finished attempt or a cancellation.

    :ivar due: The time for which the run was scheduled.
    :ivar attempt: The attempt number, or 0 for a cancellation.
    :ivar process: The host name and ID of the process that ran the job or cancelled the timer.
    :ivar started: When the attempt started, or when the timer was cancelled.
    :ivar duration: The duration in seconds, or None if the job never returned or raised.
    :ivar error: Up to 500 characters that describe the error, or None if there was no error.
    :ivar traceback: Up to 4,000 characters of the traceback, if the job raised an exception.  Local
        variables are not included.  If the traceback is too long, the frames of libraries are
        dropped first.
    :ivar outcome: "succeeded", "failed", "interrupted", "cancelled" or "skipped".  A run is skipped
        if the Django or SQLAlchemy integration finds that it is a duplicate, or was cancelled.
    :ivar data: The timer's data, if it fits in 512 bytes.
    """

    due: datetime
    attempt: int
    process: str
    started: datetime
    duration: float | None
    error: str | None
    traceback: str | None = None
    outcome: Outcome = "succeeded"
    data: Any = None
