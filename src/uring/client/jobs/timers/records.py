"""The public types of a timer and its arguments."""

from datetime import datetime, timedelta
from typing import Generic, Literal, TypedDict
from zoneinfo import ZoneInfo

from attrs import field, frozen

from uring.client.data_types import UNTYPED, DataType
from uring.client.errors import InvalidValue
from uring.core.recipes.jobs.timer_arguments import Replace
from uring.core.recipes.jobs.timers import Record
from uring.core.recipes.values import Data


class TimerArguments(TypedDict, Generic[Data], total=False):
    """The keyword arguments of ``Timers.set``, which ``set_many`` takes for each timer."""

    after: float | timedelta | None
    at: datetime | None
    cron: str | None
    every: float | timedelta | None
    zone: str | ZoneInfo
    missed: Literal["all", "last"]
    data: Data
    replace: Replace
    concurrency_key: str | None


@frozen
class Timer(Generic[Data]):
    """A timer that is waiting, running, or has failed for good.

    For each set and exception class, a worker stores a ``traceback`` in the first 20 failing
    timers, and then in one every ten minutes.

    :ivar name: The name of the timer.
    :ivar due: The scheduled time of the current or next run.
    :ivar data: The data that is passed to the job as ``run.data``.  If it does not fit the set's
        ``data_type``, this is the stored JSON, and ``error`` is set.
    :ivar error: The error from the last attempt, or None.
    :ivar cron: The cron expression of a recurring timer, or None.
    :ivar every: The interval of a recurring timer in seconds, or None.
    :ivar zone: The name of the time zone for ``cron`` and ``due``.
    :ivar attempts: How many attempts of the current run have finished.
    :ivar failed: Whether the timer has run out of retries.  A failed timer is kept until it is
        retried, set again or cancelled.
    :ivar traceback: The last part of the traceback for ``error``, or None.  If many timers
        fail, only some have one.
    :ivar snoozes: How often the job has snoozed the current run, or has met a rate limit.
    :ivar next_attempt: When the current run's next attempt is due, or None if the timer has failed.
    :ivar concurrency_key: The key whose limits apply to the timer, or None.
    """

    name: str
    due: datetime
    data: Data
    error: str | None
    cron: str | None
    every: float | None
    zone: str
    attempts: int
    failed: bool
    traceback: str | None = None
    snoozes: int = 0
    next_attempt: datetime | None = field(default=None, eq=False)
    concurrency_key: str | None = None


def as_timer(name: str, record: Record, data_type: DataType = UNTYPED) -> Timer:
    timetable = record.timetable
    error = record.error
    try:
        data, error = data_type.for_listing(record.decode_data(), error)
    except InvalidValue as problem:
        data = None
        error = str(problem)
    return Timer(
        name,
        timetable.for_display(record.due),
        data,
        error,
        timetable.cron,
        timetable.every and timetable.every / 1000,
        timetable.zone,
        record.past_attempts,
        record.failed,
        record.traceback,
        record.snoozes,
        None if record.failed else timetable.for_display(record.start),
        record.concurrency_key,
    )
