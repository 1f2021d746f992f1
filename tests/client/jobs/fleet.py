"""Simulated processes whose jobs succeed, fail, hang or crash as a test tells them."""

import contextlib
import gc
from typing import Any, NamedTuple

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.support.memory_cluster import MemoryCluster
from tests.support.simulated_process import ExactClock, Process
from uring.client import Run, put_op
from uring.client.jobs import execution as job_module

CRASH = "crash"
HANG = "hang"
SLEEP = "sleep"


class Start(NamedTuple):
    name: str
    run: Run
    process: Process
    at: float


class FleetTestCase(SynchronousTestCase):
    def setUp(self):
        # tearDown then examines only the objects of this test.  A cleanup must not undo this,
        # because trial runs cleanups before tearDown.
        gc.freeze()
        self._attributes = set(vars(self))
        self.clock = ExactClock()
        self.cluster = MemoryCluster(self.clock)
        self.processes: list[Process] = []
        self.starts: list[Start] = []
        self.behaviour: dict[str, Any] = {}
        """By the name of the schedule or timer: CRASH, HANG, SLEEP, or an exception to raise."""
        self.admin = Process(self.cluster, "admin", delay=lambda: 0)
        self.patch(job_module, "kill_process", lambda: self.stuck.kill())

    def tearDown(self):
        """Collecting the suspended coroutines of processes makes Twisted resume closed ones."""
        self.flushLoggedErrors(OSError, Unusual, SystemExit, CancelledError)
        self.assertEqual(self.flushLoggedErrors(), [])
        vars(self).update(dict.fromkeys(vars(self).keys() - self._attributes))
        gc.collect()
        self.flushLoggedErrors()

    def process(self, **options):
        self.processes.append(Process(self.cluster, len(self.processes), **options))
        return self.processes[-1]

    def job(self, process, seconds=0.0):
        async def job(run):
            name = run.timer or run.name
            self.starts.append(Start(name, run, process, self.clock.seconds()))
            behaviour = self.behaviour.get(name)
            sleep = process.client._context.runtime.sleep
            if isinstance(behaviour, BaseException):
                raise behaviour
            if behaviour == CRASH:
                await sleep(0.05)
                process.kill()
            while behaviour in (CRASH, HANG) and self.behaviour.get(name) == behaviour:
                self.stuck = process
                with contextlib.suppress(CancelledError):
                    await sleep(0.5)
            await sleep(1000 if behaviour == SLEEP else seconds)

        return job

    def supervise(self, start, count, seconds):
        """Keep processes running; return the number of those that have died."""
        for _ in range(round(seconds * 4)):
            for _ in range(count - sum(not each.is_dead for each in self.processes)):
                start(self.process())
            self.clock.run_for(0.25)
        return sum(each.is_dead for each in self.processes)

    def done(self, work):
        outcome = []
        Deferred.fromCoroutine(work).addBoth(outcome.append)
        while not outcome:
            self.clock.run_for(0.0001)
        if hasattr(outcome[0], "raiseException"):
            outcome[0].raiseException()
        return outcome[0]

    def put(self, key, value):
        return self.done(self.admin.client.txn(then=[put_op(key, value)])).revision

    def keys(self, prefix):
        return [each.key for each in self.done(self.admin.client.page(prefix, None, 1000)).items]

    def history(self, name):
        return self.done(self.admin.client.schedule(name).history())[::-1]

    def dues(self, name):
        return [each.run.due.timestamp() for each in self.starts if each.name == name]

    def attempts(self, name):
        """Return the number of each attempt, and the second of its start."""
        return [(each.run.attempt, round(each.at)) for each in self.starts if each.name == name]


class Unusual(BaseException):
    def __str__(self):
        raise ValueError
