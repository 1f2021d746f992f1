"""``replace="unless_waiting"`` always leads to a run that starts after the call."""

from tests.client.jobs.timer_support import TimersTestCase
from uring.integrations.sql.preparation import mark_duplicate

MODE = {"replace": "unless_waiting"}


class UnlessWaitingTests(TimersTestCase):
    def data_of_runs(self):
        return [each.run.data for each in self.starts]

    def test_waiting_timer_is_unchanged(self):
        first = self.set("a", after=10, data=1, **MODE)
        self.assertEqual(self.set("a", after=20, data=2, **MODE), first)
        self.done(self.timers.set_many({"a": {"after": 30}, "b": {"after": 30}}, **MODE))
        self.assertEqual([each.data for each in self.done(self.timers.list())], [1, None])

    def test_timer_that_waits_for_a_retry_is_unchanged(self):
        self.behaviour["a"] = OSError()
        self.worker(retries=1, backoff=(10, 10))
        self.set("a", after=0, data=1)
        self.clock.run_for(2)
        self.assertEqual(self.set("a", after=0, data=2, **MODE).data, 1)

    def start_job_whose_failed_attempt_commits(self):
        """Like an atomic job whose COMMIT gets no reply.  Return the runs that took effect."""
        committed = []

        async def job(run):
            if run.id in committed:
                mark_duplicate(run)
                return
            committed.append(run.id)
            raise OSError("no reply")

        self.process().client.timers("set").start(job, retries=1, backoff=(10, 10))
        self.set("a", after=0)
        self.clock.run_for(2)
        return committed

    def test_request_gets_its_own_run_if_the_waiting_retry_is_skipped(self):
        committed = self.start_job_whose_failed_attempt_commits()
        for _ in range(2):
            self.set("a", after=0, **MODE)
        self.clock.run_for(60)
        self.assertEqual((len(committed), self.stored()), (2, []))

    def test_skipped_retry_without_a_request_ends_the_timer(self):
        committed = self.start_job_whose_failed_attempt_commits()
        self.set("a", after=0, replace=False)
        self.clock.run_for(60)
        self.assertEqual((len(committed), self.stored()), (1, []))

    def test_retry_that_calls_the_job_serves_the_request(self):
        self.behaviour["a"] = OSError()
        self.worker(retries=1, backoff=(10, 10))
        self.set("a", after=0, data=1)
        self.clock.run_for(2)
        self.behaviour.clear()
        self.set("a", after=0, data=2, **MODE)
        self.clock.run_for(30)
        self.assertEqual((self.data_of_runs(), self.stored()), ([1, 1], []))

    def test_first_request_during_a_run_causes_one_more_run(self):
        self.worker(seconds=5)
        self.set("a", after=0, data=1)
        self.clock.run_for(2)
        self.set("a", after=1, data=2, **MODE)
        self.set("a", after=100, data=3, **MODE)
        self.clock.run_for(15)
        self.assertEqual(self.data_of_runs(), [1, 2])
        self.assertEqual(self.stored(), [])

    def test_failed_timer_is_replaced(self):
        self.behaviour["a"] = OSError()
        self.worker()
        self.set("a", after=0, data=1)
        self.clock.run_for(2)
        self.behaviour.clear()
        self.set("a", after=0, data=2, **MODE)
        self.clock.run_for(2)
        self.assertEqual(self.data_of_runs(), [1, 2])
        self.assertEqual(self.stored(), [])

    def test_misspelt_mode_is_rejected(self):
        with self.assertRaisesRegex(TypeError, 'or "unless_waiting"'):
            self.set("a", after=0, replace="unless-waiting")
