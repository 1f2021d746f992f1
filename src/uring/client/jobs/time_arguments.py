"""Validates the arguments that say when a schedule or timer is due."""

from __future__ import annotations

import re
from datetime import datetime, timedelta
from functools import lru_cache
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo, available_timezones

from uring.client.argument_checks import check_seconds, check_text
from uring.client.errors import InvalidType, InvalidValue
from uring.client.jobs.time_travel import job_time
from uring.core.recipes.due_times import EPOCH, TIME_MAX, Timetable, find_zone, is_known_zone
from uring.utils.runtime.standard_log import StandardLog

if TYPE_CHECKING:
    from uring.client.context import Context

EVERY_SECONDS_MIN = 0.01
EVERY_SECONDS_MAX = 366 * 24 * 3600
_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELD_SIZES = {"second": 60, "minute": 60, "hour": 24, "day": 31, "month": 12, "weekday": 7}
_RANGE_TO_SUNDAY = re.compile(r"(?i)\b(MON|TUE|WED|THU|FRI|SAT|[1-7])-(?:SUN|0)\b")


def now_ms(context: Context) -> int:
    """Return the job clock's current time, in milliseconds since the Unix epoch."""
    return int(job_time(context) * 1000)


def check_time(name: str, time: datetime) -> int:
    """Validate an aware datetime, and return it as Unix milliseconds, rounded up."""
    if not isinstance(time, datetime):
        raise InvalidType(f"{name} must be a datetime, not {time!r}")
    if time.utcoffset() is None:
        raise InvalidValue(
            f"{name} needs a time zone, as in datetime.now(UTC), and {time} has none"
        )
    found = -((EPOCH - time) // timedelta(milliseconds=1))
    if not 0 <= found <= TIME_MAX:
        raise InvalidValue(f"{name} must be in the years from 1970 to 9998, not {time}")
    return found


def check_zone(zone: str | ZoneInfo) -> str:
    name = check_text("zone", zone.key if isinstance(zone, ZoneInfo) else zone)
    if not is_known_zone(name):
        name = _zones_by_lowercase_name().get(name.lower(), name)
    find_zone(name)
    return name


@lru_cache(maxsize=1)
def _zones_by_lowercase_name() -> dict[str, str]:
    return {each.lower(): each for each in (*available_timezones(), "UTC")}


def make_timetable(
    cron: str | None, every: float | timedelta | None, zone: str | ZoneInfo, now: int
) -> Timetable:
    if (cron is None) == (every is None):
        raise InvalidValue('a schedule needs either cron, as in cron="0 3 * * *", or every=SECONDS')
    name = check_zone(zone)
    if cron is None:
        seconds = check_seconds("every", every, EVERY_SECONDS_MIN, EVERY_SECONDS_MAX)
        return Timetable(None, round(seconds * 1000), name)
    timetable = Timetable(_normalize_cron(check_text("cron", cron)), None, name)
    timetable.after(now)
    warn_of_pitfalls(timetable.cron)
    return timetable


def _normalize_cron(cron: str) -> str:
    """Rewrite ``cron`` as an equivalent expression that older uring releases also understand."""
    *others, weekdays = cron.split() or [""]
    expression = " ".join([*others, _RANGE_TO_SUNDAY.sub(r"\1-7", weekdays)])
    return _NICKNAMES.get(expression.lower(), expression)


@lru_cache(maxsize=256)  # warn once per expression, however many timers use it
def warn_of_pitfalls(cron: str) -> None:
    fields = cron.split()
    log = StandardLog()
    for (unit, size), field in zip(reversed(_FIELD_SIZES.items()), reversed(fields), strict=False):
        if any(int(step) > size for step in re.findall(r"/(\d+)", field)):
            log.warn(
                "in the cron expression {cron!r}, the step in {field!r} is larger than the {unit} "
                "field, so it matches only the first {unit}; use every= for a longer interval",
                cron=cron,
                field=field,
                unit=unit,
            )
    if len(fields) == len(_FIELD_SIZES) and fields[0] == "*" and set(fields) != {"*"}:
        log.warn(
            "the cron expression {cron!r} is due every second of the minutes that it matches, "
            "because the first of six fields is the seconds; use five fields to run once a minute",
            cron=cron,
        )
