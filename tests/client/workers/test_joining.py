"""The loop that retries a worker's join."""

from unittest.mock import AsyncMock, Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.memory_cluster import MemoryCluster
from uring.client.errors import RETRY_SECONDS
from uring.client.named_rings.errors import JoinRefused
from uring.client.workers.joining import GRACE_SECONDS, REFUSED_SECONDS, JoinLoop
from uring.errors import DiskFull, Forbidden, NoLeader, TooManyFailures, Unauthorized


class JoinLoopTests(SynchronousTestCase):
    def setUp(self):
        self.clock = Clock()
        self.context = MemoryCluster(self.clock).client()._context
        self.problem = Mock()

    def run_loop(self, outcomes, **options):
        self.attempt = AsyncMock(side_effect=outcomes)
        self.loop = JoinLoop(self.context, "it", self.problem, final=JoinRefused, **options)
        return Deferred.fromCoroutine(self.loop.run(self.attempt))

    def test_only_final_errors_are_raised(self):
        columns = [(False, False), (False, True), (True, False), (True, True)]
        rows = {
            NoLeader: (None, None, None, None),
            DiskFull: (None, None, None, DiskFull),
            Forbidden: (None, Forbidden, None, Forbidden),
            Unauthorized: (Unauthorized, Unauthorized, None, Unauthorized),
            TooManyFailures: (Unauthorized, Unauthorized, None, TooManyFailures),
            JoinRefused: (JoinRefused,) * 4,
            KeyError: (KeyError,) * 4,
        }
        for error, row in rows.items():
            for (is_server, is_starting), raised in zip(columns, row, strict=True):
                running = self.run_loop([error, 7], is_server=is_server, is_starting=is_starting)
                self.clock.advance(REFUSED_SECONDS)
                if raised is None:
                    self.assertEqual(self.successResultOf(running), 7)
                else:
                    self.failureResultOf(running, raised)

    def test_refusal_is_reported_immediately_and_retried_slowly(self):
        self.run_loop([Forbidden("no"), None])
        self.problem.report.assert_called_once_with("cannot join: no")
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual((self.attempt.call_count, self.loop.refusal), (1, "no"))
        self.clock.advance(REFUSED_SECONDS)
        self.problem.resolve.assert_called_once()
        self.assertEqual(self.loop.refusal, "")

    def test_outage_is_retried_quickly_and_reported_only_if_it_lasts(self):
        self.run_loop(NoLeader)
        self.clock.advance(RETRY_SECONDS)
        self.assertEqual((self.attempt.call_count, self.problem.report.call_count), (2, 0))
        self.clock.advance(GRACE_SECONDS)
        self.problem.report.assert_called_once()

    def test_stop_ends_the_pause(self):
        running = self.run_loop(Forbidden)
        self.loop.stop()
        self.assertIsNone(self.successResultOf(running))
