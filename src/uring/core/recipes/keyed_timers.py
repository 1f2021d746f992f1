"""The indexes of the timers that have a concurrency key, and the slots that their runs take.

Such a timer is not in the index of due times, where the backlog of one key would hide all others.
It has two entries instead, which every transaction writes and deletes together:

- ``keyed/due/KEY/TIME/NAME`` tells a worker which timers of a key come next.
- ``keyed-by-time/PERIOD/KEY/TIME/NAME`` tells it which keys have timers that are due soon.  A
  reader can skip the rest of a key's period, however many timers that has.

Each run also takes the lowest free slot of its key, ``keyed/slot/KEY/NUMBER``, together with its
claim.  A worker with ``per_key=N`` uses only the numbers below N.
"""

from __future__ import annotations

from typing import NamedTuple
from urllib.parse import unquote

from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.stored_json import Stored

CONCURRENCY_KEY_BYTES_MAX = 200
PERIOD_MS = 10_000
TIME_DIGITS = 15


class SlotInfo(Stored, frozen=True):
    """The value of a slot.  The slot was created in the same revision as the timer's claim."""

    timer: str
    lease: int


class Position(NamedTuple):
    """The place of a timer in the indexes."""

    concurrency_key: str
    time: int
    name: str


class KeyedIndex:
    """The keys of one set's indexes and slots."""

    def __init__(self, prefix: str) -> None:
        self.prefix = f"{prefix}keyed/"
        self.due = f"{self.prefix}due/"
        self.slot = f"{self.prefix}slot/"
        self.by_time = f"{prefix}keyed-by-time/"

    def due_of(self, concurrency_key: str) -> str:
        """Return the prefix of a key's timers."""
        return f"{self.due}{_escape(concurrency_key)}/"

    def due_before(self, concurrency_key: str, time: int) -> str:
        """Return the end of the range that has a key's timers before ``time``."""
        return f"{self.due_of(concurrency_key)}{time:0{TIME_DIGITS}}"

    def due_end(self, concurrency_key: str) -> str:
        """Return a key after all timers of a concurrency key, and before those of the next."""
        return f"{self.due_of(concurrency_key)}:"

    def due_key(self, position: Position) -> str:
        return f"{self.due_before(position.concurrency_key, position.time)}/{position.name}"

    def period_of(self, time: int) -> str:
        """Return the prefix of the period that contains ``time``."""
        return f"{self.by_time}{time - time % PERIOD_MS:0{TIME_DIGITS}}/"

    def entry_keys(self, position: Position) -> tuple[str, str]:
        """Return the keys of a timer's entries: by key, and by time."""
        key = self.due_key(position)
        return key, self.period_of(position.time) + key.removeprefix(self.due)

    def group_end(self, position: Position) -> str:
        """Return a key after all entries by time that share the position's period and key."""
        return f"{self.period_of(position.time)}{_escape(position.concurrency_key)}/:"

    def parse_entry(self, key: str) -> Position:
        """Parse a key of either index.  Raises InvalidValue."""
        if key.startswith(self.by_time):
            rest = key.removeprefix(self.by_time).partition("/")[2]
        else:
            rest = key.removeprefix(self.due)
        escaped, _, rest = rest.partition("/")
        time, _, name = rest.partition("/")
        if escaped and len(time) == TIME_DIGITS and time.isdecimal():
            position = Position(unquote(escaped), int(time), name)
            if key in self.entry_keys(position):
                return position
        raise InvalidValue(f"{key!r} is not the key of a due time")

    def slots_of(self, concurrency_key: str) -> str:
        """Return the prefix of a key's slots."""
        return f"{self.slot}{_escape(concurrency_key)}/"

    def slot_key(self, concurrency_key: str, number: int) -> str:
        return f"{self.slots_of(concurrency_key)}{number}"

    def parse_slot(self, key: str) -> tuple[str, int]:
        """Return the concurrency key and the number of a slot.  Raises InvalidValue."""
        escaped, _, number = key.removeprefix(self.slot).partition("/")
        if not (escaped and number.isdecimal() and len(number) < 10):
            raise InvalidValue(f"{key!r} is not the key of a slot")
        return unquote(escaped), int(number)


def _escape(concurrency_key: str) -> str:
    """Keep one key's prefix from matching the timers of another key."""
    return concurrency_key.replace("%", "%25").replace("/", "%2F")
