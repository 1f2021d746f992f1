"""``replace="unless_waiting"`` always leads to a run that starts after the call."""

from tests.client.jobs.test_timers import TimersTestCase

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
