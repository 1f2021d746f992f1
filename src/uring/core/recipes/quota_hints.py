"""The hints by which a transaction tells a node how to treat it above the quota.

A hint is a read of a key that never exists, so it has no effect on etcd.  The key is beside those
that the transaction writes, so the same access token covers it.
"""

from enum import StrEnum

from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.schedules.keys import LIVE


class Hint(StrEnum):
    DETAILS = "~details"
    """The transaction has a traceback or a long error.  If it is refused, a shorter one follows."""
    FROM_JOB = "~from-job"
    """A job sets the transaction's timers."""
    SUCCESSOR = "~successor"
    """A job sets one timer, which takes the place of its own."""

    def for_timers(self, prefix: str) -> str:
        """Return the key to read, given any prefix of a timer set's keys."""
        return f"{timers.PREFIX}{prefix.split('/')[1]}/{self}"

    def for_schedules(self) -> str:
        return LIVE + self


_HINTS = {each.value: each for each in Hint}


def hint_of(key: str) -> Hint | None:
    is_of_jobs = key.startswith((timers.PREFIX, LIVE))
    return _HINTS.get(key.split("/", 2)[-1]) if is_of_jobs else None
