"""Tests of uring.raft_node.store.disk_thread, and of what a real full disk does to a store."""

import os
import queue
import subprocess
import sys
import threading
from functools import partial
from types import SimpleNamespace
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.raft_node.store.base import DirectoryTestCase, run
from tests.selection import slow
from tests.support.disk import ManualDisk
from tests.support.waiting import WAIT_SECONDS
from uring.raft_node.store.disk_thread import DiskThread

FULL_DISK = """
import os, resource, sys
from tests.raft_node.store.base import run, write
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.failures import StoreFailed
directory = open_directory(sys.argv[1], 1)
resource.setrlimit(resource.RLIMIT_FSIZE, (20000, resource.RLIM_INFINITY))
acknowledged = 0
try:
    while True:
        write(directory.log, run(acknowledged + 1, acknowledged + 10))
        acknowledged += 10
except StoreFailed:
    resource.setrlimit(resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
try:
    directory.log.prepare(None, run(acknowledged + 1, acknowledged + 1))
except StoreFailed:
    print(acknowledged, flush=True)
os._exit(0)  # as a node does; CPython 3.13 prints empty errors when it takes the objects apart
"""


class DiskThreadTests(TestCase):
    async def test_a_thread_that_has_used_its_lead_waits_for_the_reactor(self) -> None:
        disk = DiskThread(reactor, lead_seconds=0)
        events = []
        for _ in range(5):
            disk.submit(partial(events.append, "run"), lambda result: events.append("done"))
        await disk.stop()
        self.assertEqual(events, ["run", "done"] * 5)

    async def test_order_and_threads(self) -> None:
        """Jobs run in order in one other thread, and answer in the reactor's."""
        disk = DiskThread(reactor)
        here, calls, finished = threading.get_ident(), list[Any](), Deferred[None]()

        def job(number: int) -> int:
            calls.append((number, threading.get_ident() != here))
            return number

        def done(result: Any) -> None:
            calls.append((result, threading.get_ident() == here))
            if result == 9:
                finished.callback(None)

        for number in range(10):
            disk.submit(partial(job, number), done)
        await finished
        self.assertEqual(sorted(calls), sorted([(n, True) for n in range(10)] * 2))
        self.assertEqual(disk.pending, 0)
        await disk.stop()

    async def test_failure(self) -> None:
        """An exception comes back as a Failure, and the thread goes on."""
        disk, results = DiskThread(reactor), list[Any]()
        disk.submit(lambda: 1 // 0, results.append)
        disk.submit(lambda: "fine", results.append)
        await disk.stop()
        self.assertIsInstance(results[0], Failure)
        results[0].trap(ZeroDivisionError)
        self.assertEqual(results[1], "fine")

    async def test_measures(self) -> None:
        """The running job and the last and slowest one can be asked for."""
        now, started, release = [100.0], Deferred[None](), threading.Event()
        disk = DiskThread(reactor, clock=lambda: now[0])

        def job() -> None:
            reactor.callFromThread(started.callback, None)  # type: ignore[attr-defined]
            release.wait(WAIT_SECONDS)

        self.assertIsNone(disk.busy_since())
        disk.submit(job, lambda result: None)
        await started
        self.assertEqual(disk.busy_since(), 100.0)
        now[0] = 103.0
        release.set()
        disk.submit(lambda: None, lambda result: None)
        await disk.stop()
        self.assertEqual(disk.last_duration, 0.0)
        self.assertIsNone(disk.busy_since())

    async def test_wait(self) -> None:
        """A job that ends during a wait is reported at once, and a later one by the reactor."""
        disk, results, release = DiskThread(reactor), list[Any](), threading.Event()
        self.addCleanup(disk.stop)
        disk.submit(lambda: "quick", results.append)
        disk.wait(WAIT_SECONDS)
        self.assertEqual((results, disk.pending), (["quick"], 0))
        slow = Deferred[bool]()
        disk.submit(lambda: release.wait(WAIT_SECONDS), slow.callback)
        disk.wait(0.001)
        self.assertNoResult(slow)
        release.set()
        self.assertTrue(await slow)
        self.assertEqual((results, disk.pending), (["quick"], 0))

    def test_one_result_for_each_call(self) -> None:
        """Results that are ready do not keep the reactor from its other work."""
        calls, results = queue.SimpleQueue[Any](), list[Any]()
        disk = DiskThread(SimpleNamespace(callFromThread=calls.put))
        for number in range(2):
            disk.submit(partial(int, number), results.append)
        disk.stop()
        first, *_ = [calls.get(timeout=WAIT_SECONDS) for _ in range(3)]
        first()
        self.assertEqual(results, [0])

    async def test_stop(self) -> None:
        """Stopping waits for what is queued; afterwards nothing is taken."""
        disk, results = DiskThread(reactor), list[Any]()
        for number in range(5):
            disk.submit(partial(int, number), results.append)
        await disk.stop()
        self.assertEqual(results, [0, 1, 2, 3, 4])
        self.assertRaises(RuntimeError, disk.submit, lambda: None, results.append)
        await DiskThread(reactor).stop()


class ManualDiskTests(SynchronousTestCase):
    def test_when_told(self) -> None:
        """Nothing runs before it is told to, and a failure strikes one job only."""
        disk, ran, results = ManualDisk(), list[int](), list[Any]()
        disk.submit(lambda: ran.append(1), results.append)
        disk.submit(lambda: ran.append(2), results.append)
        self.assertEqual((ran, disk.pending), ([], 2))
        disk.fail_next(OSError("full"))
        disk.run_all()
        self.assertEqual(ran, [2])
        self.assertIsInstance(results[0], Failure)


class FullDiskTests(DirectoryTestCase):
    @slow
    def test_nothing_acknowledged_is_lost(self) -> None:
        """When the disk is full the store ends, and what it acknowledged is there afterwards."""
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        command = [sys.executable, "-c", FULL_DISK, str(self.path)]
        found = subprocess.run(command, capture_output=True, text=True, env=environment)
        self.assertEqual(found.stderr, "")
        acknowledged = int(found.stdout)
        self.assertGreater(acknowledged, 0)
        log = self.open().log
        self.assertEqual(log.entries(1, acknowledged + 1, 1 << 20), run(1, acknowledged))
