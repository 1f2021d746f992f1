"""Runs one worker's table of keys on a simulated clock, without a cluster."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.logger import Logger
from twisted.trial.unittest import SynchronousTestCase

from tests.client.routers.scenario import Use
from uring.client import Client
from uring.client.routers.key_table import KeyTable
from uring.client.routers.options import KeyOptions
from uring.client.routers.refusal import NO_CLUSTER

GRACE = 2.0
TIMEOUT = 12.0
SHUTDOWN_TIMEOUT = 20.0
IDLE = 60.0
MOMENT = 0.25
"""Enough for the next application of the rules."""


class TableScenario(SynchronousTestCase):
    lingers = False
    """Whether a key waits for its abandoned uses, as in a ring."""
    count_descriptors = None

    def setUp(self):
        self.clock = Clock()
        self.client = Client("node:1", reactor=self.clock)
        self.runtime = self.client._context.runtime
        self.logged = []
        self.runtime.log = Logger(observer=self.logged.append)
        options = KeyOptions(
            self.lifespan,
            IDLE,
            TIMEOUT,
            SHUTDOWN_TIMEOUT,
            max_keys=5,
            count_descriptors=self.count_descriptors,
        )
        self.table = KeyTable(self.client._context, "the worker", options, NO_CLUSTER)
        self.lease = SimpleNamespace(seconds_left=10.0)
        self.events = []
        """When a lifespan has begun to "start" or to "exit"."""
        self.starting = None
        self.exiting = None
        """If these are set, a lifespan awaits them."""

    @asynccontextmanager
    async def lifespan(self, live):
        self.events.append("start")
        if self.starting is not None:
            await self.starting
        yield "state"
        self.events.append("exit")
        if self.exiting is not None:
            await self.exiting

    async def operate(self, live):
        await live.serve(self.lease, 1)
        if self.lingers:
            await live.linger()

    def request(self, use, key="x", operation=None, seconds=TIMEOUT):
        deadline = self.clock.seconds() + seconds
        acquiring = self.table.acquire(key, use, operation or self.operate, deadline)
        running = Deferred.fromCoroutine(acquiring)
        self.clock.advance(0)
        return running

    def begin(self, kind="request", key="x"):
        """Return a running use of an accepted key, which becomes ``self.live``."""
        use = Use(kind)
        self.live = self.successResultOf(self.request(use, key))
        self.live.is_wanted = True
        return use

    def admits(self, live):
        use = Use()
        is_admitted = live.admit(use)
        if is_admitted:
            live.leave(use)
        return is_admitted

    def pass_time(self, seconds):
        end = self.clock.seconds() + seconds
        while (calls := self.clock.getDelayedCalls()) and calls[0].getTime() <= end:
            self.clock.advance(max(0.0, calls[0].getTime() - self.clock.seconds()))
        self.clock.advance(max(0.0, end - self.clock.seconds()))

    def assert_happens_at(self, time, has_happened):
        self.pass_time(time - 0.01 - self.clock.seconds())
        self.assertFalse(has_happened(), "it has happened early")
        self.pass_time(MOMENT)
        self.assertTrue(has_happened(), "it has not happened in time")

    def has_exited(self):
        return "exit" in self.events
