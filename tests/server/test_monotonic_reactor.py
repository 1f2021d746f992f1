"""Timers that ignore the wall clock of the reactor."""

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.support.waiting import TEST_SECONDS
from uring.server.monotonic_clock import CANCELLED_MIN, MonotonicReactor


class TimerTests(SynchronousTestCase):
    def setUp(self):
        self.wall, self.monotonic = Clock(), Clock()
        self.reactor = MonotonicReactor(self.wall, self.monotonic.seconds)
        self.called = []

    def later(self, delay, name):
        return self.reactor.callLater(delay, self.called.append, name)

    def advance(self, seconds):
        self.monotonic.advance(seconds)
        self.wall.advance(seconds)

    def test_calls_run_by_time_and_then_in_scheduling_order(self):
        self.later(2, "c")
        self.later(1, "a")
        self.later(1, "b")
        self.later(1, "never").cancel()
        self.advance(1)
        self.assertEqual(self.called, ["a", "b"])
        self.advance(1)
        self.assertEqual(self.called, ["a", "b", "c"])

    def test_reset(self):
        """A call runs once, at the time to which it was reset."""
        self.later(1, "later").reset(3)
        self.later(4, "earlier").reset(2)
        seen = []
        for _ in range(5):
            self.advance(1)
            seen.append(len(self.called))
        self.assertEqual((seen, self.called), ([0, 1, 2, 2, 2], ["earlier", "later"]))

    def test_wall_clock_set_forward(self):
        self.later(10, "lease")
        self.wall.advance(3600)
        self.assertEqual(self.called, [])
        self.advance(10)
        self.assertEqual(self.called, ["lease"])

    def test_failure(self):
        """An error in one call is logged, and the others still run."""
        self.reactor.callLater(1, lambda: 1 / 0)
        self.later(1, "next")
        self.advance(1)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertEqual(self.called, ["next"])

    def test_cancelled_calls_are_dropped(self):
        for _ in range(1000):
            self.later(60, "never").cancel()
        self.assertLess(len(self.reactor._calls), 2 * CANCELLED_MIN)

    def test_stopping_leaves_no_pending_calls(self):
        self.later(1, "before")
        self.reactor.stop()
        self.later(1, "after")
        self.assertEqual(self.wall.getDelayedCalls(), [])


class WallClockTests(TestCase):
    timeout = TEST_SECONDS

    async def test_set_back(self):
        """A call runs even if the timers of the reactor stand still."""
        frozen = Clock()
        frozen.callFromThread = reactor.callFromThread
        timers = MonotonicReactor(frozen)
        timers.start()
        self.addCleanup(timers.stop)
        called = Deferred()
        timers.callLater(0.01, called.callback, "called")
        self.assertEqual(await called, "called")
