"""A base class for tests of the real client, with a cluster in memory and a simulated clock."""

from collections.abc import Callable, Coroutine
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.memory_cluster import TICK, MemoryCluster
from uring.client import Lock

TTL = 3.0


class ReactorClock(Clock):
    def callFromThread(self, work: Callable[[], Any]) -> None:
        self.callLater(0, work)


class MemoryClusterTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = ReactorClock()
        self.cluster = MemoryCluster(self.clock)
        self.client = self.cluster.client()
        self._started: list[Deferred[Any]] = []
        self._locks: list[Lock] = []

    def tearDown(self) -> None:
        """Cancel all calls, and release all locks."""
        self.cluster.away = self.cluster.hangs = False
        for started in self._started:
            started.addErrback(lambda failure: None)
            started.cancel()
        for lock in self._locks:
            Deferred.fromCoroutine(lock.release())
        self.pass_time(1.0)

    def lock(self, name: str = "jobs", ttl: float = TTL, **options: Any) -> Lock:
        """Return a lock that is released when the test ends."""
        lock = self.client.lock(name, ttl, **options)
        self._locks.append(lock)
        return lock

    def start(self, work: Coroutine[Any, Any, Any]) -> Deferred[Any]:
        """Start ``work``, and deliver the notifications that it causes."""
        started = Deferred.fromCoroutine(work)
        self._started.append(started)
        self.clock.pump([0.0] * 5)
        return started

    def done(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Return what ``work`` returns without waiting."""
        return self.successResultOf(self.start(work))

    def pass_time(self, seconds: float) -> None:
        """Let time pass in small steps."""
        self.clock.pump([TICK] * round(seconds / TICK))

    def keys(self, name: str = "") -> list[str]:
        """Return the keys that there are."""

        async def read() -> list[str]:
            return [item.key async for item in self.cluster.client().keys(name)]

        found: list[str] = self.done(read())
        return found

    def held(self, name: str = "jobs", **options: Any) -> Lock:
        """Return a lock that is held."""
        lock = self.lock(name, **options)
        self.done(lock.acquire())
        return lock
