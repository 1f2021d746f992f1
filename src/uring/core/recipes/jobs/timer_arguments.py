"""Validates the arguments that set a timer, and converts them into a stored record."""

import math
import re
from datetime import datetime, timedelta
from typing import Any, Final, Literal
from zoneinfo import ZoneInfo

import msgspec

from uring.core.recipes.argument_checks import check_name, check_seconds, encode_data
from uring.core.recipes.errors import InvalidType, InvalidValue
from uring.core.recipes.jobs.due_times import TIME_MAX, Timetable
from uring.core.recipes.jobs.keyed_timers import CONCURRENCY_KEY_BYTES_MAX
from uring.core.recipes.jobs.time_arguments import check_time, check_zone, make_timetable
from uring.core.recipes.jobs.timers import NAME_BYTES_MAX, SET_NAME_BYTES_MAX, Record

ID_BYTES = 12
"""The number of random bytes in a timer's ID."""
CONTROL_CHARACTER = re.compile("[\x00-\x1f\x7f-\x9f]")
"""The name of a new set must have none.  Stored sets can have them."""
UNLESS_WAITING: Final = "unless_waiting"
type Replace = bool | Literal["unless_waiting"]
"""Whether setting a timer replaces an existing one."""
_NO_DATA = msgspec.Raw(b"null")


def check_set_name(name: str) -> str:
    if "/" in check_name("the name of a set of timers", name, SET_NAME_BYTES_MAX):
        raise InvalidValue(f"the name of a set of timers cannot contain a slash: {name!r}")
    return name


def unprintable_set_name(name: str) -> InvalidValue:
    return InvalidValue(
        f"the name of a new set of timers cannot contain a control character: {name!r}"
    )


def check_timer_name(name: str) -> str:
    return check_name("the name of a timer", name, NAME_BYTES_MAX)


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


def make_record(
    timer_id: str,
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
    return Record(timer_id, due, due, timetable, missed, encoded, concurrency_key=key)
