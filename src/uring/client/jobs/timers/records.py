"""Converts a timer's arguments into a stored record, and a record into a public Timer."""

from __future__ import annotations

import math
import os
from datetime import datetime, timedelta
from typing import Any, Final, Generic, Literal, TypeAlias, TypedDict
from zoneinfo import ZoneInfo

import msgspec
from attrs import field, frozen

from uring.client.argument_checks import check_name, check_seconds, encode_data
from uring.client.calls.values import Data
from uring.client.data_types import UNTYPED, DataType
from uring.client.errors import InvalidType, InvalidValue
from uring.client.jobs.time_arguments import check_time, check_zone, make_timetable
from uring.core.recipes.due_times import TIME_MAX, Timetable
from uring.core.recipes.keyed_timers import CONCURRENCY_KEY_BYTES_MAX
from uring.core.recipes.timers import Record

UNLESS_WAITING: Final = "unless_waiting"
Replace: TypeAlias = bool | Literal["unless_waiting"]
"""Whether setting a timer replaces an existing one."""
_NO_DATA = msgspec.Raw(b"null")


def check_replace(replace: Any) -> Replace:
    """Validate the ``replace`` argument, and return a bool or "unless_waiting".

    Any value is converted to a bool, except that unknown strings are rejected.  Otherwise, a
    misspelling of "unless_waiting" would count as True.
    """
    if replace == UNLESS_WAITING:
        return UNLESS_WAITING
    if isinstance(replace, str) and replace.lower() not in ("", "1", "on", "true", "yes"):
        raise InvalidType(f'replace must be True or False, or "{UNLESS_WAITING}", not {replace!r}')
    return bool(replace)


def check_concurrency_key(key: Any) -> str | None:
    if key is None:
        return None
    if not isinstance(key, str):
        raise InvalidType(f"concurrency_key must be a string, such as 'tenant/7', not {key!r:.100}")
    if not key:
        raise InvalidValue("concurrency_key must not be empty; pass None for a timer without a key")
    return check_name("concurrency_key", key, CONCURRENCY_KEY_BYTES_MAX)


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


def make_record(
    now: float,
    after: float | timedelta | None,
    at: datetime | None,
    cron: str | None,
    every: float | timedelta | None,
    zone: str | ZoneInfo,
    missed: Literal["all", "last"],
    data: Any,
    concurrency_key: str | None = None,
) -> Record:
    """Build a new timer's record.  ``now`` is the current Unix time in seconds.

    Raises ValueError or TypeError if an argument is invalid.
    """
    if [after is None, at is None, cron is None, every is None].count(False) != 1:
        raise InvalidValue("a timer needs exactly one of after=SECONDS, at=, cron= and every=")
    if missed not in ("all", "last"):
        raise InvalidValue(f'for a timer, missed must be "all" or "last", not {missed!r}')
    timetable = Timetable(None, None, check_zone(zone))
    if at is not None:
        due = check_time("at", at)
    elif after is not None:
        due = math.ceil((now + check_seconds("after", after, 0, TIME_MAX / 1000 - now)) * 1000)
    else:
        timetable = make_timetable(cron, every, zone, int(now * 1000))
        due = timetable.after(int(now * 1000))
    encoded = _NO_DATA if data is None else msgspec.Raw(encode_data(data))
    key = check_concurrency_key(concurrency_key)
    return Record(os.urandom(12).hex(), due, due, timetable, missed, encoded, concurrency_key=key)
