"""An entry in the history of a schedule or a timer."""

from __future__ import annotations

from datetime import datetime
from typing import Any

from attrs import frozen

from uring.recipes.retry_rules import Outcome


@frozen
class PastRun:
    """A history entry: a finished attempt, or the cancellation of a timer."""

    due: datetime
    attempt: int
    """The attempt number, or 0 for a cancellation."""
    process: str
    """The host and PID of the process that ran the job or cancelled the timer."""
    started: datetime
    """The start of the attempt, or the time of the cancellation."""
    duration: float | None
    """The duration in seconds; None if the job did not return or raise."""
    error: str | None
    traceback: str | None = None
    """The end of the traceback, if the job raised."""
    outcome: Outcome = "succeeded"
    """One of succeeded, failed, interrupted and cancelled."""
    data: Any = None
    """The timer's data, unless it is too large to keep."""
