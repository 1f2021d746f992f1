"""Runs a router's workers in the simulator's world, but without its random faults."""

import gc
import math
from unittest.mock import patch

from attrs import evolve
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.routers.plots import Plot
from tests.long.sim.routers.process import RouterProcess
from tests.long.sim.routers.world import RouterWorld
from tests.long.sim.world import Options
from uring.client.routers import uses
from uring.client.routers.options import KeyOptions

OPTIONS = KeyOptions(None, idle=0.5, timeout=5, shutdown_timeout=1, max_keys=5)


class Use(uses.Use):
    """A use that ends only when the test says so."""

    kind = "request"
    waiting_since = math.inf

    def __init__(self, kind="request"):
        self.kind = kind
        self.has_thread = False
        self.interruptions = 0
        self.cancellations = 0

    @property
    def is_interrupted(self):
        return self.interruptions > 0

    def is_in_thread(self):
        return self.has_thread

    def cancel(self):
        self.cancellations += 1

    def interrupt(self):
        self.interruptions += 1


class Scenario(SynchronousTestCase):
    world_class = RouterWorld
    has_lifespans = False
    """Whether keys have the simulator's lifespans, whose checks expect the simulator's uses."""

    def setUp(self):
        self.addCleanup(self._discard_world)
        self.world = world = self.world_class(0, Options(layer="routers", nodes=1))
        world.plot = Plot(world)
        world.has_lifespans = self.has_lifespans
        self.enterContext(world.simulated())
        world._form()

    def _discard_world(self):
        """Ignore the errors of coroutines that are discarded with their processes."""
        for name in ("world", "worker", "owners", "live"):
            vars(self).pop(name, None)
        gc.collect(1)
        self.flushLoggedErrors()

    def create(self, name, **options):
        self.world.key_options = evolve(OPTIONS, **options)
        return RouterProcess(self.world, name)

    def start(self, name, **options):
        process = self.create(name, **options)
        process.start()
        return process

    def join(self, name, **options):
        process = self.start(name, **options)
        self.until(lambda: process.has_joined)
        return process

    def until(self, holds, within=30):
        deadline = self.world.now + within
        while not holds():
            self.assertLess(self.world.now, deadline, "it has not happened in time")
            self.world.step()

    def pass_time(self, seconds):
        self.world.schedule(seconds, "", lambda: None)  # or the next event would be too late
        self.world.run_until(self.world.now + seconds)

    def finished(self, coroutine):
        running = Deferred.fromCoroutine(coroutine)
        self.until(lambda: running.called)
        return running

    def result(self, coroutine):
        return self.successResultOf(self.finished(coroutine))

    def acquire(self, process, key, use, may_claim=True):
        deadline = self.world.now + 2 * process.options.timeout
        return self.result(process.owners.acquire(key, use, may_claim, deadline))

    def replace(self, target, name, value):
        return self.enterContext(patch.object(target, name, value))
