"""The rows that say which timers should exist, for the application in ``recovery.py``."""

from datetime import UTC, datetime
from typing import NamedTuple

EVERY_SECONDS = 2
DELAYS = {
    "soon": 2.0,
    "distant": 7200.0,
    "recurring": 0.0,
    "chain": 0.0,
    "retrying": 1.0,
    "snoozed": 1.0,
    "given up": 1.0,
}
"""The longest delay of each kind of plan.

The job of a chain sets its own next timer.  The last three succeed only after the first repair.
"""


class Plan(NamedTuple):
    name: str
    version: int
    """A number that no other plan has.  It is the data of the timer."""
    kind: str
    due: float

    @property
    def runs_once(self):
        return self.kind not in ("recurring", "chain")

    @property
    def arguments(self):
        if self.kind == "recurring":
            return {"data": self.version, "every": EVERY_SECONDS, "missed": "all"}
        if self.kind == "chain":
            return {"data": self.version, "after": 1.5}
        return {"data": self.version, "at": datetime.fromtimestamp(self.due, UTC)}
