"""client.health(), on a simulated clock."""

import gc

from tests.client.jobs.test_timers import TimersTestCase
from uring.client.health import OUTAGE_SECONDS
from uring.client.jobs.batching import RepeatableCalls
from uring.errors import Forbidden, Unavailable


class HealthTests(TimersTestCase):
    def test_worker_reports_an_outage_and_its_end_without_a_request(self):
        process = self.worker()
        self.clock.run_for(1)
        self.cluster.asked.clear()
        self.assertEqual((process.client.health().ok, self.cluster.asked), (True, []))
        process.cut_off(60)
        self.clock.run_for(55)
        self.assertIn("no node is responding", process.client.health().problems[0])
        self.clock.run_for(10)
        self.assertEqual(process.client.health().problems, [])

    def test_client_without_workers_forgets_an_outage(self):
        self.admin.cut_off()
        self.assertRaises(Unavailable, self.done, self.admin.client.get("a"))
        self.assertFalse(self.admin.client.health())
        self.clock.run_for(OUTAGE_SECONDS)
        self.assertTrue(self.admin.client.health())

    def test_worker_that_has_stopped_is_reported_until_it_is_started_again(self):
        async def refuse(*arguments):
            raise Forbidden("no")

        refusing, process = self.patch(RepeatableCalls, "_txn", refuse), self.worker()
        self.set("a", after=0)
        self.clock.run_for(1)
        refusing.restore()
        self.flushLoggedErrors(Forbidden)
        gc.collect()
        expected = ["the worker for the timers 'set' has stopped: Forbidden: no"]
        self.assertEqual(process.client.health().problems, expected)
        process.client.timers("set").start(self.job(process))
        self.assertTrue(process.client.health().ok)

    def test_wrong_clock_is_reported(self):
        process = self.process(skew=500)
        process.client.timers("set").start(self.job(process))
        self.clock.run_for(1)
        self.assertIn("500 s ahead", process.client.health().problems[0])
