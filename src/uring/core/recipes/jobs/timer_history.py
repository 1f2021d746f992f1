"""The history of a timer set.  Times are in milliseconds since the Unix epoch.

Each timer name has one key with its most recent events.  A second key, in an index ordered by the
time of the latest event, lets workers find the histories that have expired.
"""

import msgspec
from msgspec.structs import replace

from uring.core.recipes.jobs.retry_and_crash_rules import Outcome
from uring.core.recipes.jobs.timers import Record, TimerKeys
from uring.core.recipes.stored_json import HasValue, Stored

EVENTS_MAX = 20
"""The maximum number of events that are kept for each timer name."""
TRACEBACKS_MAX = 3
"""The maximum number of tracebacks that are kept for each timer name."""
DATA_BYTES_MAX = 512
"""The maximum size of the timer's data in one event."""
NAMES_MAX = 250_000
"""The maximum number of histories (one per timer name) in a set.  The oldest are deleted first."""


class SetOptions(Stored, frozen=True):
    """The options that are stored with a timer set."""

    keep: int = 0
    """How long events are retained, in milliseconds; 0 disables the history."""


def keep_of(item: HasValue | None) -> int:
    return (SetOptions.of(item) or SetOptions()).keep


class Event(Stored, frozen=True):
    """A history entry: a finished attempt or a cancellation."""

    outcome: Outcome
    due: int
    zone: str
    attempt: int
    process: str
    started: int
    recorded: int
    duration: int | None = None
    error: str | None = None
    traceback: str | None = None
    data: msgspec.Raw = msgspec.Raw(b"null")
    is_skipped: bool = False
    """Whether the run was skipped.  ``outcome`` has no value for that."""

    @property
    def shown_outcome(self) -> Outcome:
        return "skipped" if self.is_skipped else self.outcome

    @classmethod
    def about(cls, record: Record, outcome: Outcome, process: str, started: int, now: int) -> Event:
        attempt = 0 if outcome == "cancelled" else record.attempts
        event = cls(outcome, record.due, record.timetable.zone, attempt, process, started, now)
        return replace(event, data=record.data) if len(record.data) <= DATA_BYTES_MAX else event


class History(Stored, frozen=True):
    events: tuple[Event, ...] = ()
    """The events, newest first."""

    @property
    def time(self) -> int:
        return self.events[0].recorded if self.events else 0

    def since(self, time: int) -> tuple[Event, ...]:
        return tuple(each for each in self.events if each.recorded >= time)


def add_event(
    keys: TimerKeys, name: str, stored: HasValue | None, event: Event, keep: int
) -> dict[str, str | None]:
    """Return the key changes that add ``event`` to the timer history in ``stored``.

    The result maps each key to its new value, or to None if the key must be deleted.
    """
    old = History.of(stored) or History()
    events = (event, *old.since(event.recorded - keep))[:EVENTS_MAX]
    trimmed = (replace(each, traceback=None) for each in events[TRACEBACKS_MAX:])
    new = History((*events[:TRACEBACKS_MAX], *trimmed))
    changes: dict[str, str | None] = {keys.expiry_key(name, old.time): None} if old.events else {}
    return changes | {keys.history + name: new.encode(), keys.expiry_key(name, new.time): ""}


def add_cancellation(
    keys: TimerKeys,
    name: str,
    stored: HasValue | None,
    record: Record | None,
    process: str,
    now: int,
    keep: int,
) -> dict[str, str | None]:
    """Like :func:`add_event`, for the cancellation of ``record`` by ``process``."""
    if record is None or not keep:
        return {}
    return add_event(keys, name, stored, Event.about(record, "cancelled", process, now, now), keep)
