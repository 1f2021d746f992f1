"""Converts the names, schedules and times of beat entries to and from uring's stored form."""

import uuid
from datetime import UTC, datetime, timedelta

from celery import schedules
from celery.beat import ScheduleEntry
from celery.utils.time import maybe_make_aware

from uring.client.jobs.schedules.claim_order import digest
from uring.core.recipes.jobs.due_times import EPOCH, Timetable
from uring.core.recipes.jobs.schedules.state import State
from uring.core.recipes.locks import is_valid_name

NAME_MAX = 200
_MILLISECOND = timedelta(milliseconds=1)
_TASK_IDS = uuid.UUID("3f0c5a52-8d0e-4b6f-9a41-6c1e7d2b9e37")


def name_of(prefix: str, entry: ScheduleEntry) -> str:
    """Return the name of the uring schedule for a beat ``entry``.

    The name is escaped and shortened if necessary.  If an entry has no name, Celery builds one from
    the task's arguments, so the name can be long and contain any character.
    """
    name = str(entry.name)
    if len(name) <= NAME_MAX and is_valid_name(name):
        return prefix + name
    escaped = repr(name)[1:-1]
    return f"{prefix}{escaped[:NAME_MAX]}~{digest(escaped)}"


def timetable_of(entry: ScheduleEntry) -> Timetable:
    """Describe the entry's schedule for display.  Every process produces the same description."""
    schedule = entry.schedule
    zone = getattr(getattr(schedule, "tz", None), "key", None) or "UTC"
    if type(schedule) is schedules.schedule and not schedule.relative:
        return Timetable(None, max(1, round(schedule.seconds * 1000)), zone)
    if type(schedule) is schedules.schedule:
        text = f"every {schedule.seconds:g} s, relative"
    elif type(schedule) is schedules.crontab:
        text = repr(schedule).removeprefix("<crontab: ").rpartition(" (")[0]
    # The default repr contains the object's memory address, which differs between processes.
    elif type(schedule).__repr__ is object.__repr__:
        text = type(schedule).__qualname__
    else:
        text = repr(schedule)
    return Timetable(text, None, zone)


def task_id(name: str, state: State) -> str:
    """Return a task ID that is unique to the current run, and shared by all its attempts."""
    assert state.current is not None
    earlier_attempts = state.count - state.current.attempt
    return str(uuid.uuid5(_TASK_IDS, f"{name}/{state.current.due}/{earlier_attempts}"))


def last_run_ms(entry: ScheduleEntry) -> int:
    """Return the entry's ``last_run_at`` in milliseconds.

    Round up, because rounding down could make the run appear earlier than its due time.
    """
    assert entry.last_run_at is not None
    return -((EPOCH - maybe_make_aware(entry.last_run_at)) // _MILLISECOND)


def follow_state(entry: ScheduleEntry, state: State) -> None:
    """Update ``entry`` with the runs that other beats have recorded in ``state``.

    If this beat sent the last task itself, the entry keeps its more precise ``last_run_at``.
    """
    entry.total_run_count = state.count
    if last_run_ms(entry) != state.begun:
        time = from_ms(state.begun)
        zone = entry.default_now().tzinfo
        # Celery interprets a naive datetime as UTC.
        entry.last_run_at = time.replace(tzinfo=None) if zone is None else time.astimezone(zone)


def is_past_deadline(entry: ScheduleEntry, due: int, last_due: int) -> bool:
    """Return whether ``beat_cron_starting_deadline`` forbids sending the task now.

    ``due`` and ``last_due`` are the first and last scheduled times that the task covers.  They
    differ if beat missed several times.  Celery checks the deadline only in ``is_due``, but uring
    checks it again, because it may retry a failed send after the deadline.
    """
    schedule = entry.schedule
    if not isinstance(schedule, schedules.crontab):
        return False
    if (seconds := schedule.app.conf.beat_cron_starting_deadline) is None:
        return False
    now = schedule.maybe_make_aware(schedule.now())
    oldest = (now.astimezone(UTC) - timedelta(seconds=seconds)).astimezone(now.tzinfo)
    if due >= to_ms(oldest):
        return False
    return last_due < to_ms(oldest) or schedule.remaining_estimate(oldest) > timedelta(0)


def from_ms(time: int) -> datetime:
    return EPOCH + time * _MILLISECOND


def to_ms(time: datetime) -> int:
    return (time - EPOCH) // _MILLISECOND
