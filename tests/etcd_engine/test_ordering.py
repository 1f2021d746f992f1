"""The order of writes that are sent to etcd."""

from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.core.keyspace.commands import KeepAlive, Put, Revoke
from uring.etcd_engine.writes import Ordering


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
            running = ordering.run([Put(b"ka", b"")], None, partial(work, number))
            Deferred.fromCoroutine(running)
        self.successResultOf(ordering.run([Put(b"kb", b"")], None, partial(work, 1000)))
        self.assertEqual(done, [1000])
        answered.callback(None)
        clock.pump([0] * 1000)
        self.assertEqual(done, [1000, *range(1000)])

    def test_one_client(self) -> None:
        """The writes of a client wait for its earlier ones of other keys, but renewals do not."""
        clock, answered, done = Clock(), Deferred[None](), list[str]()
        ordering = Ordering(clock)

        async def work(name: str) -> None:
            if name == "put":
                await answered
            done.append(name)

        for name, command, client in [
            ("put", Put(b"ka", b""), "one"),
            ("revoke", Revoke(7), "one"),
            ("renew", KeepAlive(8), "one"),
            ("other", Put(b"kb", b""), "two"),
        ]:
            Deferred.fromCoroutine(ordering.run([command], client, partial(work, name)))
        answered.callback(None)
        clock.advance(0)
        self.assertEqual(done, ["renew", "other", "put", "revoke"])
