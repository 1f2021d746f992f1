"""The keys with which programs notice that their database or the cluster went back in time.

- ``timers/SET/counter/ID`` and ``assignments/SET/counter/ID``: the cluster's half of a pair of
  counters.  The other half is a row with the same ID in a database.
- ``problems/~divergence/SET``: the alarm of a set.  It has no lease, so ``uring doctor`` shows it
  while no process runs.  The tilde sorts it after the problems of processes, of which only the
  first are read.

An alarm exists from a divergence until its repair.  An assignment set's alarm is
``problems/~divergence/assignments/SET``.
"""

import re
from typing import Literal

from uring.core.recipes import assignments, problems
from uring.core.recipes.jobs import timers
from uring.core.recipes.stored_json import Stored

ALARMS = problems.PREFIX + "~divergence/"
Store = Literal["cluster", "database"]
_COUNTER = re.compile(f"({timers.PREFIX}|{assignments.PREFIX})[^/]+/counter/[0-9a-f]+")


class Counter(Stored, frozen=True):
    count: int
    time: int
    """When the count was reached, in milliseconds since the Unix epoch."""


class Alarm(problems.ProcessProblems, frozen=True, kw_only=True):
    """Readers that know nothing of alarms see the problem of the process that has raised it."""

    store: Store
    """The store that went back."""
    since: int
    """The time of the last count that this store still has."""
    alias: str | None = None
    """Django's alias of the database that disagrees with the cluster."""


def is_counter_key(key: str) -> bool:
    return _COUNTER.fullmatch(key) is not None


def progress(key: str, value: str | bytes) -> tuple[int, ...] | None:
    """Return a sortable tuple if ``key`` is a counter, which an import must never lower."""
    counter = Counter.decode(value) if is_counter_key(key) else None
    return None if counter is None else (counter.count,)
