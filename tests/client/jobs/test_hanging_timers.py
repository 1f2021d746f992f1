"""Jobs without a time limit that never end are reported once other timers wait for them."""

from twisted.logger import capturedLogs

from tests.client.jobs.test_bad_jobs import SLEEP
from tests.client.jobs.test_concurrency_keys import KeyedTestCase
from tests.client.jobs.test_timers import KEYS
from uring.client.jobs.timers import hanging_jobs
from uring.core.recipes.problems import PREFIX
from uring.core.recipes.timers import WorkerInfo


class HangingJobTests(KeyedTestCase):
    def setUp(self):
        super().setUp()
        self.patch(hanging_jobs, "HANGING_SECONDS", 20)
        self.behaviour |= {"x/0000": SLEEP, "hangs": SLEEP}

    def test_job_that_blocks_its_key_is_reported_until_no_timer_waits(self):
        self.fill("x", 2)
        worker = self.worker(per_key=1)
        self.assertEqual(self.problems_after(15, worker), [])
        with capturedLogs() as events:
            (problem,) = self.problems_after(20, worker)
        self.assertRegex(problem, "the timer 'x/0000' .* the key 'x' .* time_limit=")
        self.assertIn("'x/0000'", str([each.get("text") for each in events]))
        self.done(self.timers.cancel("x/0001"))
        self.assertEqual((self.problems_after(11, worker), self.keys(PREFIX)), ([], []))

    def test_key_that_makes_progress_in_another_slot_is_not_reported(self):
        self.fill("x", 30)
        self.assertEqual(self.problems_after(45, self.worker(3, per_key=2)), [])

    def test_job_that_fills_its_worker_is_reported_only_while_a_timer_is_late(self):
        self.set("hangs", after=0)
        worker = self.worker(concurrency=1)
        self.assertEqual(self.problems_after(35, worker), [])
        for key in (None, "x"):
            self.set("waits", after=0, concurrency_key=key)
            (problem,) = self.problems_after(21, worker)
            self.assertRegex(problem, "the timer 'hangs' .* this worker")
            self.done(self.timers.cancel("waits"))
            self.assertEqual(self.problems_after(11, worker), [])

    def test_job_with_a_time_limit_is_not_reported(self):
        self.fill("x", 2)
        worker = self.worker(per_key=1, concurrency=1, time_limit=3600)
        self.assertEqual((self.problems_after(35, worker), self.names()), ([], ["x/0000"]))

    def test_worker_tells_the_nodes_whether_its_job_may_hang(self):
        self.worker()
        self.worker(time_limit=60)
        self.clock.run_for(1)
        workers = self.done(self.admin.client.page(KEYS.worker, None, 10)).items
        self.assertCountEqual([WorkerInfo.of(each).may_hang for each in workers], [True, False])

    def test_pause_ends_the_report(self):
        self.fill("x", 2)
        worker = self.worker(per_key=1)
        self.assertEqual(len(self.problems_after(35, worker)), 1)
        self.done(self.timers.pause())
        self.assertEqual(self.problems_after(11, worker), [])
