"""The blocking client's timers fire, whatever fails in its background thread."""

import sys
from threading import Event
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from uring.utils.runtime.selector_loop import SelectorLoop


class RecoveryTests(SynchronousTestCase):
    def setUp(self):
        self.log = Mock()
        self.loop = SelectorLoop(self.log)
        self.addCleanup(self.loop.call, self.loop.abandon)

    def assert_timer_fires_after(self, fault):
        fired = Event()

        def fail():
            self.loop.call_later(0.05, fired.set)
            fault()

        self.loop.call(lambda: self.loop.call_later(0, fail))
        self.assertTrue(fired.wait(10))

    def test_a_broken_selector_delays_no_timer_and_does_not_flood_the_log(self):
        self.loop._selector.select = Mock(side_effect=TypeError)
        self.assert_timer_fires_after(lambda: None)
        self.assertLessEqual(self.log.failure.call_count, 1)

    def test_timers_fire_after_a_callback_has_exited(self):
        self.assert_timer_fires_after(sys.exit)
        self.log.failure.assert_called_once()

    def test_timers_fire_if_logging_fails(self):
        self.log.failure.side_effect = TypeError
        self.assert_timer_fires_after(lambda: 1 / 0)
