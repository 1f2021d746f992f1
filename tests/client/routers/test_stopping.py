"""A stopping worker's admissions, interruptions and lifespan exits."""

from twisted.internet.defer import Deferred

from tests.client.routers.scenario import Use
from tests.client.routers.table_scenario import (
    GRACE,
    MOMENT,
    SHUTDOWN_TIMEOUT,
    TIMEOUT,
    TableScenario,
)
from uring.client.routers.refusal import STOPPING
from uring.client.routers.stopping import Stopping

CLOSE_AT = SHUTDOWN_TIMEOUT - 5
ABANDON_AT = SHUTDOWN_TIMEOUT + GRACE + 1


class StopScenario(TableScenario):
    def setUp(self):
        super().setUp()
        self.stopping = Stopping(self.table, is_only_owner=self.lingers)

    def stop(self):
        self.stopping.begin(self.clock.seconds() + SHUTDOWN_TIMEOUT)

    def finish(self):
        return Deferred.fromCoroutine(self.stopping.finish())


class RouterStopTests(StopScenario):
    def test_a_hanging_post_is_interrupted_cancelled_and_abandoned(self):
        use = self.begin()
        self.stop()
        finishing = self.finish()
        self.assert_happens_at(SHUTDOWN_TIMEOUT, lambda: use.interruptions)
        self.assert_happens_at(SHUTDOWN_TIMEOUT + GRACE, lambda: use.cancellations)
        self.assert_happens_at(ABANDON_AT, self.has_exited)
        self.successResultOf(finishing)

    def test_a_second_signal_does_not_postpone_the_interruption(self):
        use = self.begin()
        self.stop()
        self.pass_time(5)
        self.stop()
        self.assert_happens_at(SHUTDOWN_TIMEOUT, lambda: use.interruptions)

    def test_a_hanging_exit_is_left_behind_after_timeout(self):
        self.exiting = Deferred()
        self.begin()
        self.stop()
        finishing = self.finish()
        self.assert_happens_at(ABANDON_AT + TIMEOUT, lambda: finishing.called)

    def test_the_exits_get_their_time_even_if_the_event_loop_was_blocked(self):
        self.exiting = Deferred()
        self.begin()
        self.stop()
        finishing = self.finish()
        self.clock.advance(100)
        self.assert_happens_at(100 + TIMEOUT, lambda: finishing.called)
        self.assertTrue(self.has_exited())

    def test_the_exits_get_their_time_if_the_loop_is_blocked_after_the_interruption(self):
        self.exiting = Deferred()
        self.begin()
        self.stop()
        finishing = self.finish()
        self.clock.advance(self.table.shared.stop.interrupt_at)
        self.clock.advance(100 - self.clock.seconds())
        self.assert_happens_at(100 + TIMEOUT, lambda: finishing.called)
        self.assertTrue(self.has_exited())

    def test_an_idle_key_ends_while_a_busy_one_serves_until_the_last_seconds(self):
        idle = self.begin(key="idle")
        self.live.leave(idle)
        self.begin("task")
        self.stop()
        self.pass_time(MOMENT)
        self.assertEqual(list(self.table.keys), ["x"])
        self.assertTrue(self.stopping.is_closed)
        self.assert_happens_at(CLOSE_AT, lambda: not self.admits(self.live))

    def test_a_socket_stays_open_until_the_other_uses_of_its_key_have_ended(self):
        socket = self.begin("socket")
        stream = self.begin("events")
        self.stop()
        self.pass_time(5)
        self.assertFalse(socket.is_interrupted or stream.is_interrupted)
        self.live.leave(stream)
        self.pass_time(MOMENT)
        self.assertTrue(socket.is_interrupted)

    def test_a_starting_key_admits_the_request_that_waits_for_it(self):
        self.starting = Deferred()
        waiting = self.request(Use())
        self.stop()
        self.pass_time(1)
        self.starting.callback(None)
        self.pass_time(0)
        self.assertIs(self.successResultOf(waiting), self.table.keys["x"])

    def test_a_request_waits_only_briefly_for_a_closed_key(self):
        self.begin("socket")
        self.stop()
        waiting = self.request(Use())
        self.assert_happens_at(0.5, lambda: waiting.called)
        self.assertEqual(self.successResultOf(waiting), STOPPING)

    def test_a_finished_stop_leaves_no_timer(self):
        self.stop()
        self.successResultOf(self.finish())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_a_finished_stop_leaves_no_notice(self):
        self.table.shared.report_full()
        self.stop()
        self.successResultOf(self.finish())
        self.assertEqual(self.client.health().notices, [])

    def test_only_sockets_hold_up_the_server(self):
        self.stop()
        self.assertTrue(self.stopping.holds_up_server("socket"))
        self.assertFalse(self.stopping.holds_up_server("events"))


class RingStopTests(StopScenario):
    lingers = True

    def test_keys_stay_open_until_the_server_has_finished(self):
        socket = self.begin("socket")
        self.stop()
        self.pass_time(5)
        self.assertTrue(self.admits(self.live))
        self.assertFalse(self.stopping.is_closed or socket.is_interrupted)
        self.finish()
        self.assertFalse(self.admits(self.live))
        self.assertTrue(self.stopping.is_closed and socket.is_interrupted)

    def test_keys_close_in_the_last_seconds_even_if_the_server_has_not_finished(self):
        stream = self.begin("events")
        self.stop()
        self.assert_happens_at(CLOSE_AT, lambda: stream.is_interrupted)
        self.assertTrue(self.stopping.is_closed_for_good)
        self.assertFalse(self.admits(self.live))

    def test_all_keys_serve_while_one_of_them_has_lasting_work(self):
        socket = self.begin("socket", key="other")
        other = self.live
        task = self.begin("task")
        self.stop()
        self.finish()
        self.pass_time(5)
        self.assertTrue(self.admits(other))
        self.assertFalse(self.stopping.is_closed or socket.is_interrupted)
        self.live.leave(task)
        self.pass_time(MOMENT)
        self.assertTrue(self.stopping.is_closed and socket.is_interrupted)

    def test_an_event_stream_holds_up_the_server_only_after_the_lasting_work(self):
        task = self.begin("task")
        self.stop()
        self.assertFalse(self.stopping.holds_up_server("events"))
        self.live.leave(task)
        self.pass_time(MOMENT)
        self.assertTrue(self.stopping.holds_up_server("events"))
        self.assertFalse(self.stopping.holds_up_server("download"))

    def test_a_stop_does_not_wait_for_an_abandoned_use(self):
        self.begin()
        self.stop()
        finishing = self.finish()
        self.assert_happens_at(ABANDON_AT, lambda: finishing.called)
        self.assertTrue(self.has_exited())
