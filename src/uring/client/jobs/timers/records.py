"""Turns the arguments of a timer into its record, and a record into what programs see."""

from __future__ import annotations

import math
import os
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict
from zoneinfo import ZoneInfo

import msgspec
from attrs import frozen

from uring.client.argument_checks import check_seconds, encode_data
from uring.client.errors import InvalidValue
from uring.client.jobs.due_time_options import check_time, check_zone, make_timetable
from uring.recipes.timers import Record
from uring.recipes.timetable import TIME_MAX, Timetable


class TimerArguments(TypedDict, total=False):
    """The arguments of ``Timers.set``."""

    after: float | timedelta | None
    at: datetime | None
    cron: str | None
    every: float | timedelta | None
    zone: str | ZoneInfo
    missed: Literal["all", "last"]
    data: Any
    replace: bool


@frozen
class Timer:
    """A timer that is waiting, running, or has been given up."""

    name: str
    due: datetime
    """The time of its present or next run."""
    data: Any
    error: str | None
    """The error of the last attempt."""
    cron: str | None
    every: float | None
    zone: str
    attempts: int
    """The number of attempts for ``due`` that are over."""
    failed: bool
    """Whether it is given up.  It then stays until it is retried, set again or cancelled."""
    traceback: str | None = None
    """The end of the traceback that belongs to ``error``."""


def as_timer(name: str, record: Record) -> Timer:
    timetable, error = record.timetable, record.error
    try:
        data = record.decode_data()
    except InvalidValue as problem:
        data, error = None, str(problem)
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
    )


def make_record(
    now: float,
    after: float | timedelta | None,
    at: datetime | None,
    cron: str | None,
    every: float | timedelta | None,
    zone: str | ZoneInfo,
    missed: Literal["all", "last"],
    data: Any,
) -> Record:
    """Return a new timer; ``now`` is in seconds.  Raises ValueError or TypeError."""
    if sum(each is not None for each in (after, at, cron, every)) != 1:
        raise InvalidValue("a timer needs exactly one of after=SECONDS, at=, cron= and every=")
    if missed not in ("all", "last"):
        raise InvalidValue(f'for a timer, missed must be "all" or "last", not {missed!r}')
    timetable = Timetable(None, None, check_zone(zone))
    if at is not None:
        due = check_time("at", at)
    elif after is not None:
        seconds = after.total_seconds() if isinstance(after, timedelta) else after
        due = math.ceil((now + check_seconds("after", seconds, 0, TIME_MAX / 1000 - now)) * 1000)
    else:
        timetable = make_timetable(cron, every, zone, int(now * 1000))
        due = timetable.after(int(now * 1000))
    return Record(os.urandom(12).hex(), due, due, timetable, missed, msgspec.Raw(encode_data(data)))
