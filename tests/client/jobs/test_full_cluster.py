"""A history must not keep a full cluster full, and a worker says that it is stuck."""

from tests.client.jobs.timer_support import KEYS, TimersTestCase
from tests.selection import slow
from uring.client.jobs.timers import history_cleanup
from uring.errors import DiskFull


class FullClusterTests(TimersTestCase):
    def setUp(self):
        super().setUp()
        self.timers = self.admin.client.timers("set", keep=3600)
        self.engine = self.cluster.engine

    def test_cancel_works_without_its_history_entry(self):
        self.set("a", after=60)
        self.engine.is_full = True
        self.assertTrue(self.done(self.process().client.timers("set", keep=60).cancel("a")))
        self.assertEqual(self.stored(), [KEYS.options])

    def test_history_can_be_turned_off(self):
        self.set("a", after=60)
        self.done(self.timers.cancel("a"))
        self.engine.is_full = True
        self.done(history_cleanup.delete_history(self.admin.client._context, KEYS))
        self.assertEqual(self.stored(), [])

    def test_finished_run_is_recorded_without_its_history_entry(self):
        self.worker(seconds=2)
        self.set("a", after=0)
        self.set("b", after=1.5)
        self.clock.run_for(1)
        self.engine.is_full = True
        self.clock.run_for(3)
        self.assertEqual([each.name for each in self.done(self.timers.list())], ["b"])

    def test_report_ends_when_the_worker_has_nothing_more_to_store(self):
        worker = self.worker(seconds=2)
        self.set("a", after=0)
        self.clock.run_for(1)
        self.engine.is_full = True
        self.clock.run_for(15)
        self.assertEqual((self.done(self.timers.list()), worker.client.health().problems), ([], []))

    def test_worker_reports_that_it_cannot_start_runs(self):
        worker = self.worker()
        self.set("a", after=2)
        self.clock.run_for(1.5)
        self.engine.is_full = True
        late = self.worker()
        self.clock.run_for(3.25)  # between its attempts, so that the first worker gets the timer
        self.assertIn("cannot start or record runs", worker.client.health().problems[0])
        self.assertIn("cannot register", late.client.health().problems[0])
        self.engine.is_full = False
        self.clock.run_for(3)
        self.assertEqual(len(self.starts), 1)
        self.assertTrue(worker.client.health() and late.client.health())

    @slow
    def test_stopping_worker_finishes_its_job_although_a_claim_is_refused(self):
        worker = self.process()
        timers = worker.client.timers("set", ttl=2)
        timers.start(self.job(worker, seconds=10))
        self.set("a", after=0)
        self.set("b", after=2)
        self.clock.run_for(1)
        self.engine.is_full = True
        self.clock.run_for(2)
        timers.stop()
        self.clock.run_for(15)
        self.assertEqual([each.name for each in self.done(self.timers.list())], ["b"])
        self.assertEqual(self.keys(KEYS.worker), [])

    @slow
    def test_stopping_a_schedule_whose_claim_is_refused_interrupts_no_other_job(self):
        worker = self.process()
        worker.client.schedule("long", every=20, ttl=2).start(self.job(worker, seconds=12))
        refused = worker.client.schedule("refused", every=2, ttl=2)
        runs = []

        async def job(run):
            runs.append(run)

        refused.start(job)
        while not self.starts:
            self.clock.run_for(0.1)
        self.clock.run_for(0.5)
        self.engine.is_full = True
        self.clock.run_for(3)
        refused.stop()
        self.clock.run_for(5)
        self.engine.is_full = False
        self.clock.run_for(8)
        self.assertEqual(len(self.starts), 1)

    def test_schedule_reports_that_it_cannot_start_runs(self):
        worker = self.process()
        worker.client.schedule("job", every=2).start(self.job(worker))
        self.clock.run_for(1)
        self.engine.is_full = True
        self.clock.run_for(3)
        self.assertIn("cannot start or record runs", worker.client.health().problems[0])

    @slow
    def test_oldest_histories_are_deleted_beyond_the_limit(self):
        self.patch(history_cleanup, "NAMES_MAX", 3)
        self.worker()
        self.done(self.timers.set_many({f"{it}": {"after": 1 + it} for it in range(8)}))
        self.clock.run_for(2 * history_cleanup.COUNT_SECONDS + 5)
        self.assertEqual(self.keys(KEYS.history), [KEYS.history + name for name in "567"])
        self.assertEqual(len(self.keys(KEYS.expiry)), 3)

    def test_failed_set_many_names_the_timers_that_are_not_confirmed(self):
        def fill_up():
            self.engine.is_full = len(self.engine.state._keys) > 100
            return False

        self.admin.loses_answer = fill_up
        wanted = {f"{number:03}": {"after": 60} for number in range(200)}
        error = self.assertRaises(DiskFull, self.done, self.timers.set_many(wanted))
        stored = [each.name for each in self.done(self.timers.list())]
        self.assertTrue(stored)
        self.assertEqual(stored + error.unconfirmed, list(wanted))
        self.assertIn(f"{len(error.unconfirmed)} timers may not be set", str(error))
