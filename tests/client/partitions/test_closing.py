"""Clients that are closed while they work on partitions."""

from twisted.internet.defer import CancelledError

from tests.client.partitions.base import PartitionsTestCase
from uring.client import Partition
from uring.client.configuration import TIMEOUT_SECONDS


class ClosingTests(PartitionsTestCase):
    def test_slow_end(self) -> None:
        """Closing the client stops a worker, and waits until it has handed its partitions over."""
        self.begin("a")
        jobs, running = self.running["a"]
        ending = self.end_slowly(5)
        closing = self.start(jobs._context.close())
        self.pass_time(5.0)
        self.assertEqual(self.owners(), {"a": [5]})
        self.assertNoResult(closing)
        ending.callback(None)
        self.pass_time(0.2)
        self.successResultOf(closing)
        self.successResultOf(running)
        self.assertEqual(self.keys("partitions/jobs/workers/"), [])

    def test_by_its_work(self) -> None:
        """Work can close the client, which cancels it, and does not wait for it."""
        closed: list[Partition] = []

        async def work(part: Partition) -> None:
            try:
                await jobs._context.close()
            except CancelledError:
                closed.append(part)

        jobs = self.jobs(1)
        running = self.start(jobs.run(work))
        self.pass_time(1.0)
        self.successResultOf(running)
        self.assertEqual(len(closed), 1)

    def test_endless_work(self) -> None:
        """Closing the client does not wait for ever."""
        self.begin("a")
        ending = self.end_slowly(5)
        closing = self.start(self.running["a"][0]._context.close())
        self.pass_time(TIMEOUT_SECONDS + 0.1)
        self.successResultOf(closing)
        ending.callback(None)
