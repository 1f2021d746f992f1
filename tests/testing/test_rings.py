"""Rings on the nodes of uring.testing."""

from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests.client.named_rings.empty_storage import EmptyStorage
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client as TwistedClient
from uring.client.sync import Client, LockLost, NotFound
from uring.testing import fresh_node, start_node


@slow
class RingTests(SynchronousTestCase):
    def setUp(self):
        self.ring = self.enterContext(Client(timeout=WAIT_SECONDS)).ring("store")

    def join(self):
        self.ring.create(4)
        return self.ring.join(EmptyStorage(), worker="a", directory=self.mktemp())

    def test_an_expired_worker_fails_its_open_block_and_serves_again(self):
        with fresh_node() as node, self.join() as worker:
            with self.assertRaises(LockLost), worker.serving(vnode=1):
                node.expire_worker("store", "a")
                self.assertTrue(self.ring.wait(WAIT_SECONDS))
            with worker.serving(vnode=1) as vnode:
                self.assertEqual(vnode, 1)

    def test_expiring_an_unknown_worker_raises_not_found(self):
        with fresh_node() as node, self.join():
            self.assertRaises(NotFound, node.expire_worker, "store", "b")
            self.assertRaises(NotFound, node.expire_worker, "other", "a")

    def test_a_ring_does_not_keep_its_size_from_the_previous_test(self):
        for size in (4, 8):
            with fresh_node(), Client() as other:
                other.ring("store").create(size)
                self.assertEqual(self.ring.size, size)

    def test_a_worker_that_was_left_running_does_not_reach_the_next_test(self):
        with fresh_node():
            worker = self.enterContext(self.join())
        with fresh_node():
            self.assertEqual(worker.vnodes, frozenset())
            self.assertRaises(NotFound, self.ring.owner, "color")


class InReactorTests(TestCase):
    async def test_stopping_a_node_with_a_watching_client_leaves_no_timer(self):
        """trial fails a test that leaves a timer in the reactor."""
        ring = TwistedClient().ring("store")
        node = await start_node()
        self.addCleanup(node.stop)
        await ring.create(4)
        self.assertFalse(await ring.wait(0.2))
