"""Members that are started again at other addresses."""

from attrs import evolve

from tests.raft_node.membership_support import MembershipTestCase, hello
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.peers.messages import Announce
from uring.raft_node.raft.types import ConfChange, ConfChangeKind, ConfChangeSingle


class MovedMemberTests(MembershipTestCase):
    """The leader records the new addresses."""

    def recorded(self, node_id: int) -> str:
        self.harness.pass_time(0.1)
        self.harness.settle()
        self.catch_up(2, 3)
        return self.harness.node.engine.members()[node_id]

    def test_member_that_moved(self) -> None:
        """The address of a connected member is recorded."""
        self.add(2)
        self.admission.on_hello(hello(2, address="127.0.0.1:9082"))
        self.assertEqual(self.recorded(2), "127.0.0.1:9082")

    def test_members_that_moved_together(self) -> None:
        """The leader may learn an address only from a member that is connected to both."""
        self.add(2)
        self.add(3)
        self.harness.mesh.away.add(3)
        moved = "127.0.0.1:9083"
        for instance, expected in (
            (b"w" * 16, "127.0.0.1:8083"),  # the member has lost its data
            (hello(3).instance_id, moved),
        ):
            announce = Announce(to=1, from_=2, node_id=3, address=moved, instance=instance)
            self.harness.node.peers.receive(2, [announce])
            self.assertEqual(self.recorded(3), expected)

    def test_leader_that_moved(self) -> None:
        """The leader records its own address."""
        context = self.harness.node.context
        context.settings = evolve(context.settings, address="127.0.0.1:9081")
        self.assertEqual(self.recorded(1), "127.0.0.1:9081")

    def test_new_address_was_replaced_by_an_old_one(self) -> None:
        """A new leader does not record an address that an earlier leader has replaced."""
        self.add(2)
        self.add(3)
        self.harness.mesh.away.add(3)
        moved = MemberRecord("127.0.0.1:9083", hello(3).instance_id)
        change = ConfChange(
            (ConfChangeSingle(ConfChangeKind.UPDATE_NODE, 3),), context=encode_member(3, moved)
        )
        self.harness.node.raft.propose_conf_change(change)
        self.assertEqual(self.recorded(3), moved.address)
        self.assertEqual(self.recorded(3), moved.address)
