"""Validates the arguments that say when a schedule or timer is due."""

import re
from datetime import datetime, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo, available_timezones

from uring.core.recipes.argument_checks import check_seconds, check_text
from uring.core.recipes.errors import InvalidType, InvalidValue
from uring.core.recipes.jobs.due_times import EPOCH, TIME_MAX, Timetable, find_zone, is_known_zone

EVERY_SECONDS_MIN = 0.01
EVERY_SECONDS_MAX = 366 * 24 * 3600
CRON_LENGTH_MAX = 1000
"""Enough to list every value of all six fields."""
_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_FIELDS = {
    "second": range(60),
    "minute": range(60),
    "hour": range(24),
    "day": range(1, 32),
    "month": range(1, 13),
    "weekday": range(7),
}
_EVERY = frozenset({"*", "*/1"})
_NAMES = {
    "month": "JAN FEB MAR APR MAY JUN JUL AUG SEP OCT NOV DEC",
    "weekday": "SUN MON TUE WED THU FRI SAT",
}
_RANGE_TO_SUNDAY = re.compile(r"(?i)\b(MON|TUE|WED|THU|FRI|SAT|[1-7])-(?:SUN|0)\b")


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
    if len(check_text("cron", cron)) > CRON_LENGTH_MAX:
        raise InvalidValue(
            f"a cron expression can have at most {CRON_LENGTH_MAX} characters, not {len(cron)}"
        )
    expression = _normalize_cron(cron)
    _refuse_pitfalls(expression)
    timetable = Timetable(expression, None, name)
    timetable.after(now)
    return timetable


def _normalize_cron(cron: str) -> str:
    """Expand a nickname such as ``@daily``, and let a range of weekdays end with Sunday."""
    *others, weekdays = cron.split() or [""]
    expression = " ".join([*others, _RANGE_TO_SUNDAY.sub(r"\1-7", weekdays)])
    return _NICKNAMES.get(expression.lower(), expression)


@lru_cache(maxsize=256)  # many timers have the same expression
def _refuse_pitfalls(cron: str) -> None:
    """Refuse an expression that does not mean what it seems to.  Stored ones are not checked."""
    fields = cron.split()
    if len(fields) not in (len(_FIELDS) - 1, len(_FIELDS)):
        return  # cronsim refuses it
    for unit, field in zip(reversed(_FIELDS), reversed(fields), strict=False):
        if problem := _large_step(unit, field) or _wrapping_range(unit, field):
            raise InvalidValue(f"in the cron expression {cron!r}, {problem}")
    if len(fields) == len(_FIELDS) and fields[0] in _EVERY and not _EVERY.issuperset(fields):
        others = " ".join(fields[1:])
        raise InvalidValue(
            f"the cron expression {cron!r} is due every second of the minutes that it matches, "
            f"because the first of six fields is the seconds; write {others!r} to run once in each "
            f"of them, or {'0-59 ' + others!r} for every second"
        )


def _large_step(unit: str, field: str) -> str:
    if all(int(step) <= len(_FIELDS[unit]) for step in re.findall(r"/(\d+)", field)):
        return ""
    return (
        f"the step in {field!r} is larger than the {unit} field, so it would match only the first "
        f"{unit}; name that {unit}, or use an interval instead of cron, such as every=5400 in "
        "Python or 90m on the command line"
    )


def _wrapping_range(unit: str, field: str) -> str:
    values = _FIELDS[unit]
    numbers = dict(zip(_NAMES.get(unit, "").split(), values, strict=False))
    for start, end in re.findall(r"(\w+)-(\w+)", field.upper()):
        first, last = (int(it) if it.isdecimal() else numbers.get(it, -1) for it in (start, end))
        if first in values and last in values and first > last:
            return (
                f"ranges cannot wrap around, as {start}-{end} does; write "
                f"{start}-{values[-1]},{values[0]}-{end}"
            )
    return ""
