"""The indexes and slots for *keyed* timers, which are timers with a concurrency key.

Keyed timers are not in the main index of due times, where one concurrency key's backlog would hide
all other timers.  Each has two index entries instead, which are always written and deleted in the
same transaction:

- ``keyed/due/KEY/TIME/NAME`` tells a worker which timers of a concurrency key are due next.
- ``keyed-by-time/PERIOD/KEY/TIME/NAME`` tells a worker which concurrency keys have timers that are
  due soon.  A reader can skip the rest of one key's entries in a period, however many there are.

*Slots* enforce the concurrency limit.  When a worker claims a timer, it also takes the concurrency
key's lowest free slot, ``keyed/slot/KEY/NUMBER``.  A worker with ``per_key=N`` uses only slot
numbers below N.

``set`` writes both entries without reading the indexes, so a busy concurrency key causes no
conflicts.  Workers watch the entries and slots, so nothing polls.
"""

import re
from typing import NamedTuple

from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.stored_json import Stored

CONCURRENCY_KEY_BYTES_MAX = 200
PERIOD_MS = 10_000
TIME_DIGITS = 15
_TIME = f"([0-9]{{{TIME_DIGITS}}})"
_DUE_ENTRY = re.compile(f"((?:[^/%]++|%25|%2F)++)/{_TIME}/(.*)", re.DOTALL)
_BY_TIME_ENTRY = re.compile(f"{_TIME}/{_DUE_ENTRY.pattern}", re.DOTALL)


class SlotInfo(Stored, frozen=True):
    """The value of a slot key, which a timer occupies while it runs.

    The slot key is created in the same revision as the timer's claim.
    """

    timer: str
    lease: int


class Position(NamedTuple):
    """A keyed timer's position in the indexes."""

    concurrency_key: str
    time: int
    name: str


class KeyedIndex:
    """Builds and parses the index keys and slot keys of one timer set."""

    def __init__(self, prefix: str) -> None:
        self.prefix = f"{prefix}keyed/"
        self.due = f"{self.prefix}due/"
        self.slot = f"{self.prefix}slot/"
        self.by_time = f"{prefix}keyed-by-time/"

    def due_of(self, concurrency_key: str) -> str:
        """Return the prefix of a concurrency key's entries in the ``keyed/due/`` index."""
        return f"{self.due}{_escape(concurrency_key)}/"

    def due_before(self, concurrency_key: str, time: int) -> str:
        """Return the index key that ends a scan of a concurrency key's timers at ``time``."""
        return f"{self.due_of(concurrency_key)}{time:0{TIME_DIGITS}}"

    def due_end(self, concurrency_key: str) -> str:
        """Return a key that sorts just after all of this concurrency key's entries."""
        return f"{self.due_of(concurrency_key)}:"

    def due_key(self, position: Position) -> str:
        return f"{self.due_before(position.concurrency_key, position.time)}/{position.name}"

    def period_of(self, time: int) -> str:
        """Return the ``keyed-by-time/`` prefix of the period that contains ``time``."""
        return f"{self.by_time}{time - time % PERIOD_MS:0{TIME_DIGITS}}/"

    def entry_keys(self, position: Position) -> tuple[str, str]:
        """Return a timer's keys in the ``keyed/due/`` index and the ``keyed-by-time/`` index."""
        key = self.due_key(position)
        return key, self.period_of(position.time) + key.removeprefix(self.due)

    def group_end(self, position: Position) -> str:
        """Return the end of the ``keyed-by-time/`` range that contains ``position``.

        The range holds the entries that have the same concurrency key and period.
        """
        return f"{self.period_of(position.time)}{_escape(position.concurrency_key)}/:"

    def parse_entry(self, key: str) -> Position:
        """Parse a key of either index.  Raises InvalidValue if the key is malformed."""
        if key.startswith(self.by_time):
            if found := _BY_TIME_ENTRY.match(key, len(self.by_time)):
                period, escaped, digits, name = found.groups()
                time = int(digits)
                if int(period) == time - time % PERIOD_MS:
                    return Position(_unescape(escaped), time, name)
        elif key.startswith(self.due) and (found := _DUE_ENTRY.match(key, len(self.due))):
            escaped, digits, name = found.groups()
            return Position(_unescape(escaped), int(digits), name)
        raise InvalidValue(f"{key!r} is not the key of a due time")

    def slots_of(self, concurrency_key: str) -> str:
        """Return the prefix of a concurrency key's slots."""
        return f"{self.slot}{_escape(concurrency_key)}/"

    def slot_key(self, concurrency_key: str, number: int) -> str:
        return f"{self.slots_of(concurrency_key)}{number}"

    def parse_slot(self, key: str) -> tuple[str, int]:
        """Return the concurrency key and the slot number in a slot's key.

        Raises InvalidValue if the key is malformed.
        """
        escaped, _, number = key.removeprefix(self.slot).partition("/")
        if not (escaped and number.isdecimal() and len(number) < 10):
            raise InvalidValue(f"{key!r} is not the key of a slot")
        return _unescape(escaped), int(number)


def _escape(concurrency_key: str) -> str:
    """Escape slashes, so that one concurrency key's prefix cannot match another's entries."""
    return concurrency_key.replace("%", "%25").replace("/", "%2F")


def _unescape(escaped: str) -> str:
    return escaped.replace("%2F", "/").replace("%25", "%")
