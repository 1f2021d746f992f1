"""What an owner does while a worker may still serve under a previous cluster's lease."""

from twisted.trial.unittest import SynchronousTestCase

from uring.client.named_rings.rules import Action, as_owner
from uring.core.recipes.rings import Mark, Vnode, base_generation

GENERATION = base_generation(1) + 1


class PreviousLeaseTests(SynchronousTestCase):
    def decide(self, phase, mark, hold):
        """Return the actions during the wait and after it."""
        vnode = Vnode(GENERATION, phase, owner=0, target=0)
        return [as_owner(vnode, mark, hold, is_waiting) for is_waiting in (True, False)]

    def test_a_new_vnode_waits(self):
        for hold in (True, False):
            self.assertEqual(self.decide("new", Mark(), hold), [Action.WAIT, Action.BEGIN])

    def test_a_ring_without_hold_waits_after_its_cluster_has_gone_back_in_time(self):
        for kind, later in (("dropped", Action.BEGIN), ("sent", Action.SERVE)):
            mark = Mark(kind, GENERATION, "disk b")
            self.assertEqual(self.decide("begun", mark, hold=False), [Action.WAIT, later])

    def test_a_recovered_vnode_is_served_during_the_wait_for_others(self):
        mark = Mark("held", GENERATION)
        self.assertEqual(self.decide("begun", mark, hold=True), [Action.SERVE, Action.SERVE])
