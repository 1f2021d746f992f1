"""A stopping worker logs its wait and its outcome."""

from twisted.internet.defer import Deferred
from twisted.logger import LogLevel, formatEvent

from tests.client.routers.table_scenario import MOMENT, SHUTDOWN_TIMEOUT, TableScenario
from uring.client.routers.stopping import Stopping


class StopLogTests(TableScenario):
    def setUp(self):
        super().setUp()
        self.stop_log = self.table.shared.stop_log

    def stop(self):
        self.stop_log.begin()
        Stopping(self.table, is_only_owner=False).begin(self.clock.seconds() + SHUTDOWN_TIMEOUT)

    def assert_closes_with(self, level, text):
        self.pass_time(MOMENT)
        self.stop_log.close()
        self.assertIn(text, formatEvent(self.logged[-1]))
        self.assertEqual(self.logged[-1]["log_level"], level)

    def test_a_quick_stop_that_only_closes_sockets_is_no_warning(self):
        socket = self.begin("socket")
        self.stop()
        self.stop_log.note_cut(socket, "socket")  # as its entry does
        self.live.leave(socket)
        self.assert_closes_with(LogLevel.info, "saved 1 key; it cut 1 socket, whose clients")

    def test_cut_streams_and_tasks_are_counted_with_the_reason(self):
        for kind, key in (("download", "x"), ("events", "y"), ("task", "y")):
            self.begin(kind, key)
        self.stop()
        self.pass_time(2 * SHUTDOWN_TIMEOUT)
        text = "saved 2 keys; it cut 2 streams, 1 task, because shutdown_timeout=20 ran out"
        self.assert_closes_with(LogLevel.warn, text)

    def test_a_hanging_or_failing_exit_does_not_count_as_saved(self):
        self.exiting = Deferred()
        use = self.begin()
        self.live.leave(use)
        self.stop()
        self.assert_closes_with(LogLevel.warn, "s; it may not have saved 1 key")
        self.exiting.errback(OSError())
        self.assert_closes_with(LogLevel.warn, "s; it may not have saved 1 key")

    def test_a_loss_before_the_stop_is_not_counted(self):
        self.begin()
        self.live.lose()
        self.pass_time(10)
        self.stop()
        self.assert_closes_with(LogLevel.info, " s; it cut nothing")

    def test_a_drain_that_ends_while_in_use_is_a_warning(self):
        self.stop_log.note_unfinished_drain(600)
        self.stop()
        self.assert_closes_with(LogLevel.warn, "its drain ended after 600 s")

    def test_a_wait_is_announced_once_after_a_second_if_anything_is_running(self):
        self.stop()
        self.assert_happens_at(1, lambda: self.stop_log.is_wait_unannounced)
        self.stop_log.announce_wait([])
        self.assertEqual(self.logged, [])
        self.stop_log.drain = 600
        self.stop_log.announce_wait(["task"])
        self.assertRegex(formatEvent(self.logged[0]), "take 30 seconds .*docker stop -t 630")
        self.assertFalse(self.stop_log.is_wait_unannounced)
