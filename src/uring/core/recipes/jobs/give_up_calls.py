"""The stored calls of a timer set's ``on_give_up`` callback.

A call is a one-off timer in a nested set, below ``timers/SET/give_up/``.  It is therefore claimed,
retried and recovered from crashes like any other timer.  Its name is the name of the given-up
timer, a slash, and its own ID.

Whoever retries, replaces or cancels the timer does not touch its calls.  A worker finds out that a
call is withdrawn when it is about to claim it.

The claim requires the timer to be unchanged, so a call that has been claimed once counts as begun,
and is retried until it succeeds.  A call has its own copy of the run.  An atomic callback is
recorded under the call's key and ID, so it never makes a retry of the job look like a duplicate.
"""

from msgspec.structs import replace

from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.timers import GivenUp, Record, TimerKeys

FOLDER = "give_up"
ANY_SET = f"[^/]+(?:/{FOLDER})?"
"""A regular expression for the name of a timer set, or of its nested set."""


def calls_name(set_name: str) -> str:
    """Return the name of the nested set.  No set that a program can create has a slash."""
    return f"{set_name}/{FOLDER}"


def calls_keys(set_name: str) -> TimerKeys:
    return TimerKeys(calls_name(set_name))


def timer_of(call_name: str) -> str:
    return call_name.rpartition("/")[0]


def add_call(
    set_name: str, timer: str, call_id: str, begun: Record, error: str, now: int
) -> dict[str, str | None]:
    """Return the key changes that store a call.  ``begun`` is the timer in its last attempt."""
    given_up = GivenUp(
        begun.id, begun.due, begun.attempts, error, begun.retried, begun.concurrency_key
    )
    timetable = Timetable(None, None, begun.timetable.zone)
    call = Record(call_id, now, now, timetable, data=begun.data, trace=begun.trace)
    return calls_keys(set_name).changes(
        f"{timer}/{call_id}", None, replace(call, given_up=given_up)
    )


def is_withdrawn(call: Record, timer: Record | None) -> bool:
    """Return whether the call has not begun, and its timer was retried, replaced or cancelled."""
    given_up = call.given_up
    if given_up is None:
        return True
    if call.past_attempts or call.snoozes:
        return False
    if timer is None or timer.id != given_up.timer_id:
        return True
    if timer.is_recurring:
        return timer.retried > given_up.retried or timer.due <= given_up.due
    # A retry keeps counting the attempts, so a run that is given up again has more of them.
    return not timer.failed or (timer.due, timer.attempts) != (given_up.due, given_up.attempts)
