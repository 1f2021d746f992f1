"""Reads timers by name, with their claims and history.

A *claim* is the key with which a worker marks a timer as running.
"""

from collections.abc import Sequence

from attrs import frozen

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.jobs.timer_history import Event, History, keep_of
from uring.core.recipes.jobs.timers import ClaimInfo, TimerKeys
from uring.request_handlers import kv
from uring.utils.batching import slices

NAMES_PER_READ = 40
"""The number of timers per read request.  Each needs three key reads, and etcd allows 128."""


@frozen
class StoredTimer:
    """Everything that is stored for one timer name, read at a single revision."""

    name: str
    timer: KeyValue | None
    claim: KeyValue | None
    history: KeyValue | None
    keep: int
    is_running: bool
    """Whether the timer is claimed by a worker that is still alive."""

    @property
    def has_attempt(self) -> bool:
        """Whether an attempt is running, or was interrupted and will be retried.

        A dead worker's claim outlives the timer's cancellation, until another worker deletes it.
        """
        return self.claim is not None and (self.is_running or self.timer is not None)

    def events(self, now: int) -> tuple[Event, ...]:
        history = History.of(self.history) or History()
        return history.since(now - self.keep) if self.keep else ()


async def read_timers(
    engine: Engine, keys: TimerKeys, names: Sequence[str], is_stale: bool = False
) -> list[StoredTimer]:
    found = []
    for batch in slices(names, NAMES_PER_READ):
        wanted = [kind + name for name in batch for kind in (keys.timer, keys.run, keys.history)]
        ranges = (Range(CLIENT + key.encode()) for key in (keys.options, *wanted))
        workers, *results = await read(engine, prefix_range(keys.worker), *ranges, stale=is_stale)
        items = map(kv.found, results)
        keep = keep_of(next(items))
        since = {each.key: each.create_revision for each in workers.items}
        for name in batch:
            timer = next(items)
            claim = next(items)
            history = next(items)
            info = ClaimInfo.of(claim)
            is_running = bool(claim and info and is_held(keys, claim, info, since))
            found.append(StoredTimer(name, timer, claim, history, keep, is_running))
    return found


def is_held(keys: TimerKeys, item: KeyValue, claim: ClaimInfo, since: dict[bytes, int]) -> bool:
    """Return whether the worker that is running a timer is still alive.

    ``item`` is the key that marks the timer as running, and ``claim`` is its decoded value.
    ``since`` maps each live worker's key to its create revision.
    """
    # The worker's key, which is named after its lease ID, must exist and be no newer than the
    # claim.  A newer key belongs to a different worker, which can get the same lease ID after the
    # data is copied to another cluster.
    return 0 < since.get(keys.worker_key(claim.lease).encode(), 0) <= item.create_revision
