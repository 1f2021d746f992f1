"""Clients that write without a break: one with single keys, and on demand some with many."""

from collections.abc import Iterator
from contextlib import contextmanager

from attrs import define, field
from twisted.internet.defer import Deferred, gatherResults

from tests.long.faults.nodes import Cluster
from tests.long.power_cuts.ledger import KEYS, Ledger
from uring.errors import UringError

HEAVY_WRITERS = 2
PAUSE_SECONDS = 0.05


@define(eq=False)
class Writers:
    _cluster: Cluster
    _ledger: Ledger
    changes_older: bool = False
    _is_heavy: bool = field(default=False, init=False)
    _running: list[Deferred[None]] = field(factory=list, init=False)
    _is_stopped: bool = field(default=False, init=False)

    def start(self) -> None:
        for size in 1, *[KEYS] * HEAVY_WRITERS:
            self._running.append(Deferred.fromCoroutine(self._write(size)))

    async def stop(self) -> None:
        self._is_stopped = True
        await gatherResults(self._running)

    @contextmanager
    def heavy(self) -> Iterator[None]:
        """Write as fast as possible.  That grows the store, so it is not done all the time."""
        self._is_heavy = True
        try:
            yield
        finally:
            self._is_heavy = False

    async def _write(self, size: int) -> None:
        while not self._is_stopped:
            leader = self._cluster.leader()
            if leader is None or (size == KEYS and not self._is_heavy):
                await self._cluster.sleep(PAUSE_SECONDS)
                continue
            transaction = self._ledger.begin(size, self.changes_older and size == KEYS)
            try:
                await leader.admin.txn(then=transaction.operations())
            except UringError:
                await self._cluster.sleep(PAUSE_SECONDS)
                continue
            self._ledger.acknowledge(transaction)
            if not self._is_heavy:
                await self._cluster.sleep(PAUSE_SECONDS / 5)
