"""uring_node.advance() moves the clock of jobs."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta

from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.testing.node import fresh_node


class AdvanceTests(SynchronousTestCase):
    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client())

    @slow
    def test_timers_their_retries_and_schedules_follow_and_leases_do_not(self):
        attempts, nights = [], []

        def expire(run):
            attempts.append(run.attempt)
            if not run.is_last_attempt:
                raise OSError("try again")

        trials, lease = self.client.timers("trials"), self.client.grant(600)
        trials.start(expire, retries=2, backoff=(3600, 3600))
        hour = (datetime.now(UTC).hour + 12) % 24  # which cannot begin during this test
        self.client.schedule("nightly", f"0 {hour} * * *", missed="all").start(nights.append)
        trials.set("ada", after=timedelta(days=14, minutes=30))
        self.node.advance(days=14)
        self.assertEqual((attempts, len(nights)), ([], 14))
        for expected in ([1], [1, 2], [1, 2, 3]):
            self.node.advance(timedelta(hours=1))
            self.assertEqual(attempts, expected)
        self.assertEqual((trials.list(), self.client.lease_ttl(lease)), ([], 600))

    @slow
    def test_keyed_timers_have_run_when_their_time_has_passed(self):
        ran = []
        timers = self.client.timers("hooks")
        timers.set_many({str(n): {"after": 3600 * n, "concurrency_key": "a"} for n in range(1, 9)})
        timers.start(lambda run: ran.append(run.timer), per_key=1)
        self.node.advance(timedelta(hours=5.5))
        self.assertEqual(ran, list("12345"))

    @slow
    def test_timers_of_another_cluster_keep_their_time(self):
        ran = []
        real = self.enterContext(Client(self.node.endpoint)).timers("trials")
        real.set("customer", after=3600)
        real.start(ran.append)
        with fresh_node() as node, Client(f"etcd://{node.etcd}") as own:
            own.timers("trials").set("test", after=3600)
            own.timers("trials").start(ran.append)
            node.advance(days=14)
            due = real.set("later", after=0).due
        wait_until(lambda: not real.get("later"))
        self.assertLess(due, datetime.now(UTC) + timedelta(days=1))
        self.assertEqual([each.timer for each in ran], ["test", "later"])

    @slow
    def test_coroutine_awaits_jobs_in_its_own_loop_and_those_that_they_set(self):
        async def main():
            async def job(run):
                ran.append(run.timer)
                if run.timer == "first":
                    await timers.set("second", after=0)

            async with uring.client.asyncio.Client() as client:
                ran, timers = [], client.timers("chain")
                timers.start(job)
                await timers.set("first", after=86400)
                await self.node.advance(days=1)
                return list(ran)

        self.assertEqual(asyncio.run(main()), ["first", "second"])

    def test_job_that_does_not_finish_raises_a_timeout(self):
        may_finish, timers = threading.Event(), self.client.timers("slow")
        self.addCleanup(may_finish.set)
        timers.start(lambda run: may_finish.wait())
        timers.set("a", after=5)
        with self.assertRaisesRegex(TimeoutError, "'slow'"):
            self.node.advance(5, timeout=0.2)

    @slow
    def test_clock_is_reset_with_the_node(self):
        with fresh_node() as node:
            node.advance(days=10)
        due = self.client.timers("mail").set("a", after=0).due
        self.assertLess(due, datetime.now(UTC) + timedelta(days=1))
