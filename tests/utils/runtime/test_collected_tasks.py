"""The garbage collector closes coroutines in any order, so a parent can cancel a closed child."""

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.utils.runtime.threaded import ThreadedRuntime, process_loop
from uring.utils.runtime.twisted import TwistedRuntime


class CollectedTaskTests(SynchronousTestCase):
    def check(self, runtime, call):
        async def child():
            await runtime.future()

        work = child()
        task = call(lambda: runtime.start(work))
        work.close()
        call(task.cancel)
        self.assertIsInstance(task.error, runtime.Cancelled)
        self.assertIsInstance(call(lambda: runtime.start(work)).error, RuntimeError)

    def test_closed_task_ends_as_cancelled_in_twisted(self):
        self.check(TwistedRuntime(Clock()), lambda function: function())

    def test_closed_task_ends_as_cancelled_in_the_blocking_client(self):
        self.check(ThreadedRuntime(), process_loop().call)
