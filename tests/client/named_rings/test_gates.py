"""The races between a block that enters in one thread, and a gate that closes in another."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from uring.client.named_rings.gates import Gates
from uring.client.named_rings.serving import BlockingBlock


class GateTests(SynchronousTestCase):
    def setUp(self):
        self.lease = SimpleNamespace(seconds_left=5.0)
        self.gates = Gates(lambda call: call(), lambda vnode: None)
        self.gates.open(0, self.lease)

    def after(self, method, interruption):
        """Run ``interruption`` once, as another thread could, when ``method`` has its result."""
        original = getattr(self.gates, method)

        def interrupted(*arguments):
            result = original(*arguments)
            delattr(self.gates, method)
            interruption()
            return result

        setattr(self.gates, method, interrupted)

    def test_a_gate_does_not_close_while_a_block_is_open(self):
        self.gates.enter(0, "block", False)
        self.gates.drain(0)
        self.assertFalse(self.gates.close_if_drained(0))
        self.gates.exit(0, "block")
        self.assertTrue(self.gates.close_if_drained(0))

    def test_a_gate_that_was_revoked_does_not_count_as_drained(self):
        self.gates.drain(0)
        self.gates.revoke(0)
        self.assertFalse(self.gates.close_if_drained(0))

    def test_a_gate_does_not_close_if_a_block_enters_at_the_last_moment(self):
        self.gates.drain(0)
        self.after("is_idle", lambda: self.assertTrue(self.gates.enter(0, "block", True)))
        self.assertFalse(self.gates.close_if_drained(0))
        self.assertEqual(self.gates.served(), {0})

    def test_a_block_does_not_enter_if_the_gate_closes_at_the_last_moment(self):
        self.gates.drain(0)
        self.after("admitting", lambda: self.assertTrue(self.gates.close_if_drained(0)))
        self.assertIsNone(self.gates.enter(0, "block", True))
        self.assertTrue(self.gates.is_idle(0))

    def test_a_draining_gate_admits_only_urgent_blocks(self):
        self.gates.drain(0)
        self.assertIsNone(self.gates.enter(0, "block", False))
        self.assertIsNotNone(self.gates.enter(0, "block", True))

    def test_no_block_enters_in_a_forked_child(self):
        admission = SimpleNamespace(gates=self.gates, loop=SimpleNamespace(is_abandoned=True))
        self.assertRaises(RuntimeError, BlockingBlock(admission, 0, None).__enter__)

    def test_no_block_enters_after_the_lease_has_expired(self):
        self.lease.seconds_left = 0.0
        self.assertIsNone(self.gates.enter(0, "block", True))
        self.assertEqual(self.gates.served(), set())
