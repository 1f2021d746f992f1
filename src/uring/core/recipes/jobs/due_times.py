"""Computes when a schedule is due.  Times are in milliseconds since the Unix epoch."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from attrs import frozen

from uring.core.recipes.errors import InvalidValue

EPOCH = datetime.fromtimestamp(0, UTC)
TIME_MAX = int(datetime(9999, 1, 1, tzinfo=UTC).timestamp()) * 1000


@frozen
class Timetable:
    """When a job recurs: a cron expression in a time zone, or every ``every`` milliseconds."""

    cron: str | None
    every: int | None
    zone: str

    def after(self, time: int) -> int:
        """Return the first due time after ``time``.

        Raises InvalidValue if the timetable is invalid or has no further due time.
        """
        if self.every is not None and self.every > 0:
            return (time // self.every + 1) * self.every
        if self.cron is None:
            raise InvalidValue(f"{self} has no due times")
        # Import cronsim lazily, so that clients that use no cron expressions start faster.
        from cronsim import CronSimError

        try:
            return _cron_after(self.cron, self.zone, time // 1000) * 1000
        except CronSimError as error:
            raise InvalidValue(
                f"the cron expression {self.cron!r} is not valid: {str(error).lower()}; its fields "
                "are minute, hour, day of the month, month and day of the week, as in "
                "'0 3 * * MON-FRI'"
            ) from None
        except (OverflowError, OSError, ValueError) as error:
            raise InvalidValue(str(error)) from None

    def has_same_times(self, other: Timetable) -> bool:
        """Return whether two timetables have the same due times.

        The time zone matters only for cron expressions, not for intervals.
        """
        return self == other or (self.every is not None and self.every == other.every)

    def as_datetime(self, time: int) -> datetime:
        """Return ``time`` as a datetime in the timetable's zone, with a fixed UTC offset.

        A fixed offset is used because, with a ZoneInfo, the two occurrences of 02:30 at the end of
        daylight saving time would compare as equal.  Raises InvalidValue if the zone is unknown or
        the time is out of range.
        """
        if not 0 <= time <= TIME_MAX:
            raise InvalidValue(f"{time} ms is not a time in the years from 1970 to 9998")
        exact = EPOCH + timedelta(milliseconds=time)
        if self.zone == "UTC":
            return exact
        return exact.astimezone(_offset(find_zone(self.zone), time // 1000))

    def for_display(self, time: int) -> datetime:
        """Like :meth:`as_datetime`, but return a UTC time instead of raising an error.

        This allows a record with an unknown zone or an out-of-range time to be listed.
        """
        try:
            return self.as_datetime(time)
        except InvalidValue:
            return EPOCH + timedelta(milliseconds=min(max(time, 0), TIME_MAX))


def latest_due(after: Callable[[int], int], first: int, now: int) -> int:
    """Return the last due time between ``first`` and ``now``.

    The search looks back from ``now`` in a doubling window, so that it does not have to iterate
    over years of missed due times.
    """
    window = 1000
    while now - window > first and after(now - window) > now:
        window *= 2
    latest = max(first, now - window)
    while (following := after(latest)) <= now:
        latest = following
    return latest


@lru_cache(maxsize=256)  # many schedules have the same expression
def _cron_after(cron: str, zone: str, time: int) -> int:
    """Return the first due time after ``time``, both in seconds."""
    local = find_zone(zone)
    due = _first_match(cron, local, time)
    if any(field.startswith("*") for field in cron.split()[-5:-3]):
        # Work around a cronsim bug: if daylight saving time skips midnight, it treats the day's
        # first time as midnight.  Skip any match that does not also match with a fixed UTC offset.
        while _first_match(cron, _offset(local, due), due - 1) != due:
            due = _first_match(cron, local, due)
        # Another cronsim bug: it advances by whole hours, so it misses matches after a half-hour
        # clock change.  If the UTC offset changed, search again with each of the two offsets.
        offsets = {_offset(local, time), _offset(local, due)}
        for offset in offsets if len(offsets) > 1 else ():
            match = time
            while (match := _first_match(cron, offset, match)) < due:
                if _offset(local, match) == offset:
                    due = match
    return due


def _first_match(cron: str, zone: tzinfo, time: int) -> int:
    from cronsim import CronSim

    # cronsim handles daylight saving changes (no skipped or duplicate runs) only for five-field
    # expressions.  So let it match the minute with five fields, and add the seconds here.
    before = datetime.fromtimestamp(time // 60 * 60 - 1, zone)
    seconds = sorted(CronSim(cron, before).seconds)
    for minute in CronSim(" ".join(cron.split()[-5:]), before):
        for second in seconds:
            if (due := int(minute.timestamp()) + second) > time:
                return due
    raise InvalidValue(f"the cron expression {cron!r} matches no date")


def _offset(zone: tzinfo, time: float) -> timezone:
    """Return a fixed-offset zone with the UTC offset of ``zone`` at ``time`` (in seconds)."""
    return timezone(datetime.fromtimestamp(time, zone).utcoffset() or timedelta())


@lru_cache(maxsize=1024)  # cached, because looking up an unknown zone searches several directories
def is_known_zone(name: str) -> bool:
    try:
        find_zone(name)
    except InvalidValue:
        return False
    return True


def find_zone(name: str) -> tzinfo:
    """Return the time zone with this name.  Raises InvalidValue if the name is unknown."""
    if name == "UTC":  # works even without a time zone database
        return UTC
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise InvalidValue(
            f"the time zone {name!r} is unknown; use a name such as 'Europe/Berlin', or upgrade "
            "the package tzdata if the zone is new"
        ) from None
