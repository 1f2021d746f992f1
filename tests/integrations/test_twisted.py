"""AsyncService, on a simulated clock.  ``tests.server.twistd.test_examples`` runs it in twistd."""

from twisted.application.service import IService
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase
from zope.interface.verify import verifyObject

from tests.support.stoppable_clock import StoppableClock
from uring.integrations.twisted import STUCK_SECONDS, AsyncService
from uring.utils.runtime.twisted import TwistedRuntime


class AsyncServiceTests(SynchronousTestCase):
    def setUp(self):
        self.reactor = StoppableClock()
        self.reasons, self.calls = [], []
        self.work, self.cleanup = Deferred(), Deferred()

    async def main(self, *arguments):
        self.calls.append(arguments)
        try:
            await self.work
        finally:
            await self.cleanup

    def start(self, main, *arguments):
        service = AsyncService(
            main, *arguments, on_failure=self.reasons.append, reactor=self.reactor
        )
        service.startService()
        self.addCleanup(self.finish, service)
        return service

    def finish(self, service):
        if not self.cleanup.called:
            self.cleanup.callback(None)
        self.successResultOf(service.stopService())

    def assert_failed_with(self, kind):
        self.assertEqual(len(self.flushLoggedErrors(kind)), 1)
        (reason,) = self.reasons
        self.assertIn(f"main has failed: {kind.__name__}", reason)

    def test_a_function_that_does_not_stop_is_named_in_the_log(self):
        stopping = self.start(self.main).stopService()
        with capturedLogs() as events:
            self.reactor.advance(STUCK_SECONDS)
        self.assertEqual([each["name"] for each in events], [self.main.__qualname__])
        self.assertNoResult(stopping)

    def test_the_function_gets_the_reactor_and_the_arguments(self):
        verifyObject(IService, self.start(self.main, "a", 1))
        self.assertEqual(self.calls, [(self.reactor, "a", 1)])

    def test_stopping_twice_cancels_once_and_waits_for_the_cleanup(self):
        service = self.start(self.main)
        stops = service.stopService(), service.stopService()
        self.assertEqual((self.work.called, self.cleanup.called), (True, False))
        for stop in stops:
            self.assertNoResult(stop)
        self.cleanup.callback(None)
        for stop in stops:
            self.successResultOf(stop)
        self.assertEqual(self.reasons, [])

    def test_a_failure_is_reported_after_the_cleanup(self):
        self.start(self.main)
        self.work.errback(ValueError())
        self.assertEqual(self.reasons, [])
        self.cleanup.callback(None)
        self.assert_failed_with(ValueError)

    def test_a_failed_cleanup_is_reported(self):
        stop = self.start(self.main).stopService()
        self.cleanup.errback(OSError())
        self.successResultOf(stop)
        self.assert_failed_with(OSError)

    def test_a_cancellation_that_the_service_has_not_caused_is_a_failure(self):
        self.start(self.main)
        self.cleanup.callback(None)
        self.work.cancel()
        self.assert_failed_with(CancelledError)

    def test_a_function_that_returns_has_not_failed(self):
        service = self.start(self.main)
        self.work.callback(None)
        self.cleanup.callback(None)
        self.successResultOf(service.stopService())
        self.assertEqual(self.reasons, [])

    def test_the_service_can_restart_only_after_it_has_stopped(self):
        service = self.start(self.main)
        service.stopService()
        self.assertRaises(RuntimeError, service.startService)
        self.cleanup.callback(None)
        self.work = Deferred()
        service.startService()
        self.assertEqual(len(self.calls), 2)

    def test_a_worker_in_a_service_stops_in_its_turn_and_not_with_the_reactor(self):
        """Otherwise, the service's cancellation would arrive during the function's cleanup."""

        async def main(reactor):
            with TwistedRuntime(reactor).stopped_by_sigterm(self.fail):
                await self.work

        self.start(main)
        self.assertEqual(self.reactor.triggers, [])

    def test_a_coroutine_in_place_of_its_function_is_refused(self):
        with self.assertRaisesRegex(TypeError, "pass the function itself"):
            AsyncService(self.main(), reactor=self.reactor)
