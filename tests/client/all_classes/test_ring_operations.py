"""An operator's changes to a named ring with running workers."""

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.ring_fixture import ALL, Pieces, RingFixture
from tests.support.waiting import WAIT_SECONDS


@for_all_classes()
class OperationTests(RingFixture):
    def test_weights_and_removal_move_the_data_without_loss(self):
        self.new_ring()
        _, first = self.start_filled("a/1")
        second = Pieces()
        staying = self.start_worker("b", second)
        plan = self.client.plan_ring(weights={"b": 3}, ring=self.ring_name)["plan"]
        self.client.commit_ring(plan)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(len(staying.vnodes), 6)
        self.client.remove_ring_node("a/1", ring=self.ring_name)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(staying.vnodes, ALL)
        self.assert_intact(first, second)
        self.wait_until(lambda: len(self.client.ring_handoffs(ring=self.ring_name)["nodes"]) == 1)
