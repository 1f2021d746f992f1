"""The test nodes work under trial, with the Twisted client."""

from twisted.trial.unittest import TestCase

from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client import Client, UringError
from uring.client.sync import Client as BlockingClient
from uring.testing import fresh_node, running_node


class FreshNodeTests(TestCase):
    timeout = TEST_SECONDS

    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = Client(timeout=WAIT_SECONDS)
        self.addCleanup(self.client.close)
        self.runs = []

    async def job(self, run):
        self.runs.append(run)

    @slow
    async def test_advance_runs_a_timer(self):
        timers = self.client.timers("reminders")
        await timers.set("ada", after=86400)
        await self.node.advance(hours=1)  # there is no worker yet
        timers.start(self.job)
        await self.node.advance(hours=22)
        self.assertEqual(self.runs, [])
        await self.node.advance(hours=1)
        self.assertEqual(len(self.runs), 1)

    @slow
    async def test_advance_works_before_trial_has_run_the_reactor(self):
        self.client.schedule("report", every=86400 * 365).start(self.job)
        await self.node.advance(days=365)
        self.assertEqual(len(self.runs), 1)

    @slow
    async def test_advance_still_blocks_for_a_blocking_client(self):
        await self.client.put("the reactor", "runs")
        with BlockingClient() as client:
            timers = client.timers("reminders")
            timers.start(self.runs.append)
            timers.set("ada", after=86400)
            self.node.advance(days=1)
            self.assertEqual(len(self.runs), 1)

    async def test_a_lock_can_be_taken_away(self):
        lock = self.client.lock("jobs")
        await lock.acquire()
        self.node.take_away("jobs")
        self.assertTrue(await lock.wait_lost(WAIT_SECONDS))

    async def test_an_outage_fails_calls_and_keeps_the_keys(self):
        await self.client.put("color", "red")
        async with Client(timeout=0.1) as impatient:
            with self.node.unreachable(), self.assertRaises(UringError):
                await impatient.get("color")
        self.assertEqual(await self.client.get("color"), "red")


class RunningNodeTests(TestCase):
    timeout = TEST_SECONDS

    async def check(self):
        with running_node() as node:
            async with Client(timeout=WAIT_SECONDS) as client:
                await client.put("color", "red")
                await node.suspend()
                await node.resume()
                self.assertEqual(await client.get("color"), "red")

    @slow
    async def test_it_leaves_the_reactor_to_trial(self):
        await self.check()
        await self.check()  # now, the reactor is running
