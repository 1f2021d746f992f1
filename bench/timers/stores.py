"""The systems that keep timers.  Storing is not measured, so it is done in large batches."""

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Protocol

from bench.cluster import cpu_seconds_of, fetch
from bench.timers.worker import BLOCKING
from bench.uring import Uring
from tests.support.postgres import Postgres
from uring.client.sync import Client
from uring.core.recipes.jobs.timers import TimerKeys
from uring.utils.batching import slices


def postgres_cpu_seconds(server: Postgres) -> float:
    main = int((server.directory / "data" / "postmaster.pid").read_text().split()[0])
    children = Path(f"/proc/{main}/task/{main}/children").read_text().split()
    total = 0.0
    for process in map(int, children):
        with suppress(FileNotFoundError, ProcessLookupError):  # a worker of autovacuum
            total += cpu_seconds_of(process)
    return total + cpu_seconds_of(main)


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
        """Return the CPU time that the servers have used."""


class UringStore:
    """See :class:`Store`."""

    library = "uring"
    workers = 3
    _BATCH = 50_000

    def __init__(self, cluster: Uring) -> None:
        self.name, self.environment = cluster.name, cluster.environment
        self.cpu_seconds = cluster.cpu_seconds
        self.cluster = cluster
        self.address, self._port = ",".join(cluster.endpoints), cluster.ports[0]
        self._client = Client(*cluster.endpoints, timeout=60)

    def close(self) -> None:
        self._client.close()

    def add(self, timers: str, times: Sequence[float]) -> None:
        self.add_keyed(timers, [(None, each) for each in times])

    def add_keyed(self, timers: str, dues: Sequence[tuple[str | None, float]]) -> None:
        """Add a timer with a new name for each concurrency key and due time."""
        for batch in slices(dues, self._BATCH):
            arguments = (
                {"at": datetime.fromtimestamp(due, UTC), "concurrency_key": key}
                for key, due in batch
            )
            self._client.timers(timers).set_many({os.urandom(12).hex(): it for it in arguments})

    def add_blocking(self, timers: str, count: int) -> None:
        """Add timers that are due immediately, and whose jobs wait until they are released."""
        self._client.timers(timers).set_many({f"{BLOCKING}{n}": {"after": 0} for n in range(count)})

    def revision(self) -> int:
        return self._client.page("", None, 1).revision

    def writes(self) -> float:
        """Return the number of commands that were applied, whether or not they changed a key."""
        return self.cluster.metric(self.cluster.leader(), "uring_commands_applied_total")

    def count(self, timers: str) -> int:
        """Return the number of waiting timers, as the dashboard and the metrics get it."""
        return int(json.loads(fetch(self._port, "GET", f"/timers/{timers}", timeout=60))["waiting"])

    def has_joined(self, timers: str, process: int) -> bool:
        return any(
            f' {process}"' in each.value for each in self._client.keys(TimerKeys(timers).worker)
        )

    def is_done(self, timers: str, time: float) -> bool:
        keys = TimerKeys(timers)
        for first in self._client.page(keys.due, None, 1).items:
            if keys.parse_due(first.key)[0] <= round(time * 1000):
                return False
        return not self._client.page(keys.run, None, 1).items
