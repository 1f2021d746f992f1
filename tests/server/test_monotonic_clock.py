"""The clock of a node's reactor."""

import time
from unittest import skipUnless

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.server.monotonic_clock import use_monotonic_time


class MonotonicClockTests(SynchronousTestCase):
    """The time that the reactor reads."""

    @skipUnless(hasattr(time, "CLOCK_BOOTTIME"), "only Linux has this clock")
    def test_suspended_machine(self) -> None:
        """Time also passes while the machine is suspended."""
        clocks = {time.CLOCK_MONOTONIC: 5.0, time.CLOCK_BOOTTIME: 3605.0}
        self.patch(time, "clock_gettime", clocks.__getitem__)
        reactor = Clock()
        use_monotonic_time(reactor)
        self.assertEqual(reactor.seconds(), 3605.0)
