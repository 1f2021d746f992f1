"""The arguments of a schedule that say when it is due: ``cron``, ``every`` and ``zone``."""

from __future__ import annotations

from datetime import timedelta
from zoneinfo import ZoneInfo

from uring.client.arguments import check_seconds, check_text
from uring.client.errors import InvalidValue
from uring.recipes.schedules.timetable import Timetable, find_zone

EVERY_SECONDS_MIN, EVERY_SECONDS_MAX = 0.01, 366 * 24 * 3600
_NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


def make_timetable(
    cron: str | None, every: float | timedelta | None, zone: str | ZoneInfo, now: int
) -> Timetable:
    """Return the timetable for the arguments of a user.  Raises ValueError or TypeError."""
    if (cron is None) == (every is None):
        raise InvalidValue('a schedule needs either cron, as in cron="0 3 * * *", or every=SECONDS')
    name = check_text("zone", zone.key if isinstance(zone, ZoneInfo) else zone)
    find_zone(name)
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
