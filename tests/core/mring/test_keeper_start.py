"""A keeper that has just become the leader."""

from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from uring.core.partitions.keeper import TICK_SECONDS, Keeper


class StartTests(SynchronousTestCase):
    def test_watch_that_begins_late(self):
        """On etcd, a worker can join after the first read, and before the watch has begun."""
        clock, engine = Clock(), FakeEngine()
        self.patch(FakeEngine, "watch", lambda engine, watch, sink: Mock())
        keeper = Keeper(engine, clock, lambda: True, clock.seconds)
        keeper.start()
        joining = put("partitions/jobs/count", "2"), put("partitions/jobs/workers/7", "{}")
        engine.submit(joining, lambda results: None)
        keeper.subscribed(3)
        clock.pump([TICK_SECONDS] * 20)
        self.assertEqual(len(list(engine.state.iterate(b"kpartitions/jobs/owners/"))), 2)
