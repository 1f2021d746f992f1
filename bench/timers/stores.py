"""The systems that keep timers.  Storing is not measured, so it is done in large batches."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Protocol

from bench.cluster import NODES
from bench.uring import Uring
from uring.client.jobs.batching import OPERATIONS_MAX
from uring.client.jobs.timers.changes import as_operations
from uring.client.sync import Client
from uring.recipes.timers import Keys, Record
from uring.recipes.timetable import Timetable


class Store(Protocol):
    """Has sets of timers.  Times are in seconds since 1970."""

    name: str
    library: str
    """The first argument of :mod:`bench.timers.worker`; ``address`` is the second one."""
    address: str
    workers: int

    def environment(self) -> dict[str, str]:
        """Return the environment of the workers."""

    def add(self, timers: str, times: Sequence[float]) -> None:
        """Add a timer with a new name for each due time; create the set if necessary."""

    def has_joined(self, timers: str, process: int) -> bool:
        """Return whether a worker that has started takes its share of the timers."""

    def is_done(self, timers: str, time: float) -> bool:
        """Return whether all timers that are due until ``time`` are deleted."""

    def cpu_seconds(self) -> float:
        """Return the processor time that the servers have used."""


class UringStore:
    """See :class:`Store`."""

    library = "uring"
    workers = 3
    _BATCH = OPERATIONS_MAX // 2  # a timer has two keys

    def __init__(self, cluster: Uring) -> None:
        self.name, self.environment = cluster.name, cluster.environment
        self.cpu_seconds = cluster.cpu_seconds
        endpoints = [f"127.0.0.1:{port}" for port in cluster.ports[:NODES]]
        self.address = ",".join(endpoints)
        self._client = Client(*endpoints, timeout=60)

    def close(self) -> None:
        self._client.close()

    def add(self, timers: str, times: Sequence[float]) -> None:
        keys, once = Keys(timers), Timetable(None, None, "UTC")
        for first in range(0, len(times), self._BATCH):
            changes: dict[str, str | None] = {}
            for time in times[first : first + self._BATCH]:
                name, due = os.urandom(12).hex(), round(time * 1000)
                changes |= keys.changes(name, None, Record(name, due, due, once))
            self._client.txn(then=as_operations(changes))

    def has_joined(self, timers: str, process: int) -> bool:
        return any(f' {process}"' in each.value for each in self._client.keys(Keys(timers).worker))

    def is_done(self, timers: str, time: float) -> bool:
        keys = Keys(timers)
        for first in self._client.page(keys.due, None, 1).items:
            if keys.parse_due(first.key)[0] <= round(time * 1000):
                return False
        return not self._client.page(keys.run, None, 1).items
