"""A reactor that stands still ends the process."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.server.watchdog import BEAT_SECONDS, Watchdog


class WatchdogTests(SynchronousTestCase):
    """The time that the watchdog counts.  The tests make the checks of the thread."""

    def setUp(self) -> None:
        self.clock, self.hangs = Clock(), list[str]()
        self.watchdog = Watchdog(self.clock, self.hangs.append, checks=3)
        self.patch(self.watchdog.__class__, "_run", lambda self: None)
        self.watchdog.startService()

    def test_reactor_that_runs(self) -> None:
        """While the reactor moves nothing happens, even if it is late."""
        for _ in range(20):
            self.watchdog.check()
            self.watchdog.check()
            self.clock.advance(BEAT_SECONDS)
        self.assertEqual(self.hangs, [])

    def test_reactor_that_stands_still(self) -> None:
        """It reports a hang once, and says where the reactor is."""
        for _ in range(10):
            self.watchdog.check()
        (reason,) = self.hangs
        self.assertIn("has been blocked for 3 s", reason)
        self.assertIn("test_reactor_that_stands_still", reason)

    def test_reactor_that_makes_progress(self) -> None:
        """A long entry of the log is no hang, as long as its work advances."""
        steps = iter([*range(10), *[9] * 10])
        watchdog = Watchdog(self.clock, self.hangs.append, checks=3, progress=lambda: next(steps))
        watchdog.startService()
        for hangs in (0, 1):
            for _ in range(10):
                watchdog.check()
            self.assertEqual(len(self.hangs), hangs)

    def test_process_that_was_stopped(self) -> None:
        """Hours without a look are no hours of standing still."""
        self.watchdog.check()
        self.clock.advance(3600)
        self.watchdog.check()
        self.watchdog.check()
        self.assertEqual(self.hangs, [])

    def test_stop(self) -> None:
        """When the node stops, no more is expected of the reactor."""
        self.watchdog.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])
