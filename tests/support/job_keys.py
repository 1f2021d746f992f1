"""The keys of schedules and timers in given states.  Times are seconds from the present."""

import time

from uring.core.recipes.due_times import Timetable
from uring.core.recipes.schedules.keys import CRASHES, STATE
from uring.core.recipes.schedules.state import Attempt, Crashes, State, encode
from uring.core.recipes.timers import Keys, Record

EVERY_SECOND = Timetable(None, 1000, "UTC")


def at(seconds):
    return int((time.time() + seconds) * 1000)


def schedule_keys(name, due, **fields):
    return {STATE + name: encode(State(EVERY_SECOND, at(due), **fields))}


def crashing_schedule(name, crashes, pause=300):
    """Return a schedule that has been crashing for a minute."""
    current = Attempt(at(-60), crashes, "host 1", at(-20))
    keys = schedule_keys(name, -59, current=current, count=crashes)
    return keys | {CRASHES + name: encode(Crashes(crashes, crashes, at(pause), is_over=True))}


def timer_keys(set_name, name, due, claim=None, every=None, **fields):
    keys = Keys(set_name)
    due_ms = at(due)
    record = Record("id", due_ms, due_ms, Timetable(None, every, "UTC"), **fields)
    changes = keys.changes(name, None, record, is_running=claim is not None)
    return changes | ({keys.run + name: claim.encode()} if claim else {})
