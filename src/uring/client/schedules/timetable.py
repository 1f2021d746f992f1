"""The arguments of a schedule or a timer that say when it is due."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from uring.client.arguments import check_seconds, check_text
from uring.client.errors import InvalidType, InvalidValue
from uring.recipes.schedules.timetable import Timetable, find_zone
from uring.runtime.base import Runtime

EVERY_SECONDS_MIN, EVERY_SECONDS_MAX = 0.01, 366 * 24 * 3600
_EPOCH = datetime.fromtimestamp(0, UTC)
TIME_MAX = int(datetime(9999, 1, 1, tzinfo=UTC).timestamp()) * 1000
_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def now_ms(runtime: Runtime) -> int:
    """Read the wall clock, in milliseconds since 1970."""
    return int(runtime.wall_time() * 1000)


def check_time(name: str, time: datetime) -> int:
    """Return the milliseconds since 1970, rounded up."""
    if not isinstance(time, datetime):
        raise InvalidType(f"{name} must be a datetime, not {time!r}")
    if time.utcoffset() is None:
        raise InvalidValue(
            f"{name} needs a time zone, as in datetime.now(UTC), and {time} has none"
        )
    found = -((_EPOCH - time) // timedelta(milliseconds=1))
    if not 0 <= found <= TIME_MAX:
        raise InvalidValue(f"{name} must be in the years from 1970 to 9998, not {time}")
    return found


def check_zone(zone: str | ZoneInfo) -> str:
    """Return the name of a time zone that this machine knows."""
    name = check_text("zone", zone.key if isinstance(zone, ZoneInfo) else zone)
    find_zone(name)
    return name


def make_timetable(
    cron: str | None, every: float | timedelta | None, zone: str | ZoneInfo, now: int
) -> Timetable:
    """Return the timetable for the arguments of a user.  Raises ValueError or TypeError."""
    if (cron is None) == (every is None):
        raise InvalidValue('a schedule needs either cron, as in cron="0 3 * * *", or every=SECONDS')
    name = check_zone(zone)
    if cron is None:
        seconds = every.total_seconds() if isinstance(every, timedelta) else every
        seconds = check_seconds("every", seconds, EVERY_SECONDS_MIN, EVERY_SECONDS_MAX)
        return Timetable(None, round(seconds * 1000), name)
    from cronsim import CronSimError

    expression = " ".join(check_text("cron", cron).split())
    timetable = Timetable(_NICKNAMES.get(expression.lower(), expression), None, name)
    try:
        timetable.after(now)
    except CronSimError as error:
        raise InvalidValue(
            f"the cron expression {cron!r} is not valid: {str(error).lower()}; its fields are "
            "minute, hour, day of the month, month and day of the week, as in '0 3 * * MON-FRI'"
        ) from None
    return timetable
