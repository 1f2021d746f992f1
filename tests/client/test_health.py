"""client.health(), on a simulated clock."""

import copy
import gc
import json
import pickle

from twisted.trial.unittest import SynchronousTestCase

from tests.client.jobs.timer_support import TimersTestCase
from tests.selection import slow
from uring.client.health import OUTAGE_SECONDS, Health, HealthProblem
from uring.client.jobs.batching import RepeatableCalls
from uring.errors import Forbidden, Unavailable


class HealthProblemTests(SynchronousTestCase):
    def test_copies_keep_the_text_and_the_kind(self):
        health = Health([HealthProblem("it is down", "database")])
        for each in copy.deepcopy(health), pickle.loads(pickle.dumps(health)):
            self.assertEqual((each.problems, each.problems[0].kind), (["it is down"], "database"))
        self.assertEqual(json.dumps(health.problems), '["it is down"]')

    def test_plain_text_is_a_problem_of_the_worker(self):
        health = Health(["it is stuck"])
        self.assertEqual((health.ok, health.problems[0].kind), (False, "worker"))

    def test_unknown_kind_is_refused(self):
        error = self.assertRaises(ValueError, HealthProblem, "it is down", "db")
        self.assertIn("database", str(error))


class HealthTests(TimersTestCase):
    @slow
    def test_worker_reports_an_outage_and_its_end_without_a_request(self):
        process = self.worker()
        self.clock.run_for(1)
        self.cluster.asked.clear()
        self.assertEqual((process.client.health().ok, self.cluster.asked), (True, []))
        process.cut_off(60)
        self.clock.run_for(55)
        self.assertIn("no node is responding", process.client.health().problems[0])
        self.assertEqual({each.kind for each in process.client.health().problems}, {"cluster"})
        self.clock.run_for(10)
        self.assertEqual(process.client.health().problems, [])

    @slow
    def test_client_without_workers_forgets_an_outage(self):
        self.admin.cut_off()
        self.assertRaises(Unavailable, self.done, self.admin.client.get("a"))
        self.assertFalse(self.admin.client.health())
        self.clock.run_for(OUTAGE_SECONDS)
        self.assertTrue(self.admin.client.health())

    def test_worker_that_has_stopped_is_reported_until_it_is_started_again(self):
        async def refuse(*arguments):
            raise Forbidden("no")

        refusing, process = self.patch(RepeatableCalls, "_write", refuse), self.worker()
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
        self.assertEqual(process.client.health().problems[0].kind, "clock")
