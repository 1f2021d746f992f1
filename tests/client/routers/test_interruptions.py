"""When a worker cancels the calls that it has interrupted."""

from tests.client.routers.scenario import Use
from tests.client.routers.table_scenario import GRACE, MOMENT, TIMEOUT, TableScenario
from uring.client.routers.endings import Stop


class InterruptionTests(TableScenario):
    def setUp(self):
        super().setUp()
        self.interruptions = self.table.shared.interruptions

    def interrupt(self, kind):
        use = Use(kind)
        self.interruptions.interrupt(use)
        return use

    def test_a_call_is_interrupted_once_and_cancelled_once(self):
        use = self.interrupt("socket")
        self.pass_time(1)
        self.interruptions.interrupt(use)
        self.assert_happens_at(GRACE, lambda: use.cancellations)
        self.pass_time(TIMEOUT)
        self.assertEqual((use.interruptions, use.cancellations), (1, 1))

    def test_a_call_is_cancelled_as_soon_as_it_has_left_its_thread(self):
        use = self.interrupt("read")
        use.has_thread = True
        self.pass_time(2 * TIMEOUT)
        self.assertEqual(use.cancellations, 0)
        use.has_thread = False
        self.pass_time(MOMENT)
        self.assertEqual(use.cancellations, 1)

    def test_a_post_is_cancelled_only_by_a_later_stop(self):
        use = self.interrupt("request")
        self.pass_time(20)
        shared = self.table.shared
        shared.stop = Stop(shared.options, 30)
        self.assert_happens_at(30 + GRACE, lambda: use.cancellations)

    def test_a_call_that_has_returned_is_not_cancelled(self):
        use = self.begin("socket")
        self.live.interrupt(use)
        self.live.leave(use)
        self.pass_time(TIMEOUT)
        self.assertEqual(use.cancellations, 0)

    def test_all_calls_share_one_timer_that_ends_with_them(self):
        for _ in range(3):
            self.interrupt("socket")
        self.assertEqual(len(self.clock.getDelayedCalls()), 1)
        self.pass_time(GRACE + MOMENT)
        self.assertEqual(self.clock.getDelayedCalls(), [])
