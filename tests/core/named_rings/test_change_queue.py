"""The lock of a ring's changes."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from uring.core.named_rings.change_queue import ChangeQueue


class CollectionTests(SynchronousTestCase):
    def test_a_closed_holder_does_not_resume_a_closed_waiter(self):
        async def change():
            async with queue:
                await Deferred()

        queue = ChangeQueue()
        holder = change()
        waiter = change()
        Deferred.fromCoroutine(holder)
        waiting = Deferred.fromCoroutine(waiter)
        waiter.close()
        holder.close()
        self.assertNoResult(waiting)
