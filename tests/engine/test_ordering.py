"""The order of writes that are sent to etcd."""

from __future__ import annotations

from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.etcd_engine.ordering import Ordering
from uring.keyspace.commands import Put


class OrderingTests(SynchronousTestCase):
    def test_many(self) -> None:
        """Any number of writes can wait for one of the same key, and others do not wait."""
        clock, answered, done = Clock(), Deferred[None](), list[int]()
        ordering = Ordering(clock)

        async def work(number: int) -> None:
            if number == 0:
                await answered
            done.append(number)

        for number in range(1000):
            running = ordering.run([Put(b"ka", b"")], partial(work, number))
            Deferred.fromCoroutine(running)
        self.successResultOf(ordering.run([Put(b"kb", b"")], partial(work, 1000)))
        self.assertEqual(done, [1000])
        answered.callback(None)
        clock.pump([0] * 1000)
        self.assertEqual(done, [1000, *range(1000)])
