"""Under Twisted, work stops when it is cancelled or the reactor shuts down."""

from twisted.internet.defer import CancelledError, Deferred, DeferredList, gatherResults
from twisted.internet.task import Clock
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase
from twisted.web.client import ResponseNeverReceived

from tests.support.stoppable_clock import StoppableClock
from uring.utils.runtime.twisted import TwistedRuntime
from uring.utils.runtime.twisted_shutdown import CLEANUP_SECONDS


def request():
    """Return a Deferred that reports its cancellation as treq does."""
    return Deferred(lambda waiting: waiting.errback(ResponseNeverReceived([])))


class CancellationTests(SynchronousTestCase):
    def setUp(self):
        self.runtime = TwistedRuntime(Clock())

    def test_a_retry_loop_gets_cancelled_error_instead_of_the_requests_error(self):
        async def retry():
            while True:
                try:
                    await request()
                except ResponseNeverReceived:
                    continue

        task = self.runtime.start(retry())
        task.cancel()
        self.assertTrue(task.is_cancelled)
        self.assertIsInstance(task.error.__cause__, ResponseNeverReceived)

    def test_only_cancelled_work_is_cancelling(self):
        seen = []

        async def work(other):
            try:
                await Deferred()
            finally:
                other.callback(None)
                seen.append(("cancelled", self.runtime.is_cancelling()))

        async def bystander(woken):
            await woken
            seen.append(("bystander", self.runtime.is_cancelling()))

        woken = Deferred()
        self.runtime.start(bystander(woken))
        self.runtime.start(work(woken)).cancel()
        self.assertEqual(seen, [("bystander", False), ("cancelled", True)])
        self.assertFalse(self.runtime.is_cancelling())

    def test_work_that_is_only_a_request_ends_as_cancelled(self):
        task = self.runtime.start(request())
        task.cancel()
        self.assertTrue(task.is_cancelled)

    def test_work_is_cancelled_although_its_deferred_succeeds(self):
        async def poll():
            while True:
                await DeferredList([request()], consumeErrors=True)

        task = self.runtime.start(poll())
        task.cancel()
        self.assertTrue(task.is_cancelled)

    def test_running_work_is_cancelled_at_its_next_await(self):
        woken, later = Deferred(), Deferred()

        async def work():
            await woken
            task.cancel()
            await later

        task = self.runtime.start(work())
        woken.callback(None)
        self.assertTrue(task.is_cancelled)
        self.assertTrue(later.called)

    def test_the_cleanup_can_await_and_sees_its_own_errors(self):
        saved, errors = Deferred(), []

        async def work():
            try:
                await request()
            finally:
                try:
                    await saved
                except OSError as error:
                    errors.append(error)

        task = self.runtime.start(work())
        task.cancel()
        self.assertFalse(task.is_done)
        saved.errback(OSError())
        self.assertEqual((len(errors), task.is_cancelled), (1, True))

    def test_the_cleanup_of_a_nested_deferred_is_awaited(self):
        saved = Deferred()

        async def nested():
            try:
                await Deferred()
            except CancelledError:
                await saved

        async def work():
            await Deferred.fromCoroutine(nested())

        task = self.runtime.start(work())
        task.cancel()
        self.assertFalse(task.is_done)
        saved.callback(None)
        self.assertTrue(task.is_cancelled)


class LogTests(SynchronousTestCase):
    def test_events_have_the_clients_namespace(self):
        with capturedLogs() as events:
            TwistedRuntime(Clock()).log.info("hello")
        self.assertEqual([event["log_namespace"] for event in events], ["uring.client"])


class ShutdownTests(SynchronousTestCase):
    def setUp(self):
        self.reactor = StoppableClock()
        self.runtime = TwistedRuntime(self.reactor)
        self.runtime.seconds = self.reactor.seconds
        self.cleanup = Deferred()

    async def run_worker(self):
        stopped = Deferred()
        with self.runtime.stopped_by_sigterm(lambda: stopped.callback(None)):
            await stopped

    def assert_waits_for_cleanup(self, work):
        async def main():
            await work()
            await self.cleanup

        Deferred.fromCoroutine(main())
        shutdown = self.reactor.shut_down()
        self.assertNoResult(shutdown)
        self.cleanup.callback(None)
        self.reactor.advance(1)
        self.successResultOf(shutdown)

    def test_the_shutdown_waits_for_the_caller(self):
        self.assert_waits_for_cleanup(self.run_worker)

    def test_the_shutdown_waits_for_a_caller_that_gathers_several_workers(self):
        self.assert_waits_for_cleanup(
            lambda: gatherResults([Deferred.fromCoroutine(self.run_worker()) for _ in range(2)])
        )

    def test_a_coroutine_that_has_only_started_the_worker_does_not_delay_the_shutdown(self):
        async def main():
            Deferred.fromCoroutine(self.run_worker())
            await self.cleanup

        Deferred.fromCoroutine(main())
        self.successResultOf(self.reactor.shut_down())

    def test_a_caller_that_never_finishes_is_named_and_abandoned(self):
        async def main():
            await self.run_worker()
            await self.cleanup

        Deferred.fromCoroutine(main())
        shutdown = self.reactor.shut_down()
        with capturedLogs() as events:
            self.reactor.advance(CLEANUP_SECONDS)
        self.successResultOf(shutdown)
        self.assertIn("main() is still running", formatEvent(events[0]))

    def test_a_worker_that_has_ended_leaves_no_trigger(self):
        with self.runtime.stopped_by_sigterm(self.fail):
            self.assertEqual(len(self.reactor.triggers), 1)
        self.assertEqual(self.reactor.triggers, [])
