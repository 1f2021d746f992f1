"""An error in beat's scheduler thread reaches the main thread."""

from unittest.mock import MagicMock

from twisted.trial.unittest import SynchronousTestCase

from uring.integrations.celery.scheduler_thread import Ticker


class TickerTests(SynchronousTestCase):
    def test_a_tick_raises_the_error_of_a_context_that_cannot_be_entered(self):
        context = MagicMock()
        context.__enter__.side_effect = LookupError
        ticker = Ticker(lambda: 0, context)
        self.addCleanup(ticker.stop)
        self.assertRaises(LookupError, ticker.tick, lambda: not ticker._thread.is_alive())
