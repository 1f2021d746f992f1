"""Jobs without a time limit that never end are reported once other timers wait for them."""

from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs

from tests.client.jobs.fleet import SLEEP
from tests.client.jobs.timer_support import KEYS, KeyedTestCase
from tests.selection import slow
from uring.client import GiveUp
from uring.client.jobs.timers.attempts import hanging_jobs
from uring.core.recipes.jobs.timers import WorkerInfo
from uring.core.recipes.problems import PREFIX


class HangingJobTests(KeyedTestCase):
    def setUp(self):
        super().setUp()
        self.patch(hanging_jobs, "HANGING_SECONDS", 20)
        self.behaviour |= {"x/0000": SLEEP, "hangs": SLEEP}

    @slow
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

    @slow
    def test_key_that_makes_progress_in_another_slot_is_not_reported(self):
        self.fill("x", 30)
        self.assertEqual(self.problems_after(45, self.worker(3, per_key=2)), [])

    @slow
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

    def test_advice_for_a_hanging_callback_does_not_name_the_time_limit(self):
        async def give_up(run):
            raise GiveUp("no")

        async def hang(run, error):
            await Deferred()

        for name in "ab":
            self.set(name, after=0)
        worker = self.process()
        worker.client.timers("set").start(give_up, concurrency=1, on_give_up=hang)
        (notice,) = self.problems_after(45, worker)
        self.assertEqual(len(self.flushLoggedErrors(GiveUp)), 2)
        self.assertNotIn("time_limit", notice)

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

    @slow
    def test_pause_ends_the_report(self):
        self.fill("x", 2)
        worker = self.worker(per_key=1)
        self.assertEqual(len(self.problems_after(35, worker)), 1)
        self.done(self.timers.pause())
        self.assertEqual(self.problems_after(11, worker), [])
