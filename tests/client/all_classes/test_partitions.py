"""Partitions whose work is blocking code."""

import threading

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.on_etcd import OnEtcd
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.core.recipes.partitions import partition_number
from uring.errors import NotFound


@for_all_classes()
class PartitionTests:
    @slow
    def test_run(self):
        """Each partition gets a thread at once, however many there are."""
        started = threading.Barrier(51, timeout=WAIT_SECONDS)

        def work(part):
            part.put(f"seen/{part.number}", "x")
            started.wait()
            part.wait_lost()

        jobs = self.client.partitions("jobs", count=50, value="here")
        running = self.in_thread(jobs.run, self.flavour.work(work))
        started.wait()
        self.assertEqual((len(jobs.now), len(self.keys("seen/"))), (50, 50))
        self.assertEqual(self.new_client().partitions("jobs").owner("user-7").value, "here")
        jobs.stop()
        running.result(WAIT_SECONDS)
        self.assertEqual(self.keys("partitions/jobs/workers/"), [])

    def test_producer(self):
        """It needs no worker, and follows a resize, also after owner()."""
        self.assertRaises(NotFound, self.client.partitions("jobs").read_count)
        first, second = self.client.partitions("jobs", count=4), self.client.partitions("jobs")
        self.assertEqual((first.read_count(), second.owner("user-7")), (4, None))
        self.new_client().partitions("jobs").resize(1000)
        self.wait_until(lambda: first.count == second.count == 1000)
        self.assertEqual(first.number("user-7"), partition_number("user-7", 1000))

    @slow
    def test_idle_worker_follows_a_resize(self):
        with self.client.partitions("jobs", count=1) as jobs:
            jobs.drain(timeout=0)
            with self.new_client().partitions("jobs"):
                self.wait_until(lambda: not jobs.now)
                self.new_client().partitions("jobs").resize(2)
                self.wait_until(lambda: jobs.count == 2)

    @slow
    def test_moves_after_its_thread(self):
        """A partition stays with a worker that stops, until the thread of its work has ended."""
        told, may_end, taken = threading.Event(), threading.Event(), threading.Event()

        def slow_work(part):
            part.wait_lost()
            told.set()
            may_end.wait(WAIT_SECONDS)

        def next_work(part):
            taken.set()
            part.wait_lost()

        first, second = self.client.partitions("jobs", 1), self.new_client().partitions("jobs", 1)
        runs = [self.in_thread(first.run, self.flavour.work(slow_work))]
        self.wait_until(lambda: first.now)
        runs.append(self.in_thread(second.run, self.flavour.work(next_work)))
        self.wait_until(lambda: len(self.keys("partitions/jobs/workers/")) == 2)
        first.stop()
        self.assertTrue(told.wait(WAIT_SECONDS))
        self.assertFalse(taken.wait(1) or runs[0].done())
        may_end.set()
        self.assertTrue(taken.wait(WAIT_SECONDS))
        second.stop()
        for running in runs:
            running.result(WAIT_SECONDS)

    def test_wrong_work(self):
        """It is refused before the worker joins."""
        self.assertRaises(TypeError, self.client.partitions("jobs", 1).run, None)
        self.assertEqual(self.relay.connections, 0)


@for_all_classes(base=OnEtcd)
class PartitionOnEtcdTests:
    test_producer = PartitionTests.test_producer
