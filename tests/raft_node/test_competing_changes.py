"""Requests to add and to remove the same node."""

from msgspec.structs import replace
from twisted.internet.defer import CancelledError

from tests.raft_node.membership_support import MembershipTestCase
from tests.raft_node.scripted_leader import Follower, ServingTestCase, change
from tests.support.node_harness import make_harness
from uring.errors import Conflict, NotFound, NotMember
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.peers.messages import AdminReply, AdminRequest
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.messages import Append, Heartbeat
from uring.raft_node.raft.types import ConfChange, ConfChangeKind, ConfChangeSingle, EntryKind


class CompetingChangesTests(MembershipTestCase):
    """The later request counts."""

    def test_removal_was_undone_by_an_older_request(self) -> None:
        """A removal ends a pending request to add the same node."""
        added = self.harness.node.membership.request("add", 2, "127.0.0.1:8082")
        self.harness.settle()
        removed = self.harness.node.membership.request("remove", 2)
        for _ in range(5):
            self.harness.settle()
            self.harness.pass_time(0.1)
        self.assertIsNone(self.successResultOf(removed))
        self.assertEqual(self.harness.node.raft.conf_state.learners, ())
        self.failureResultOf(added, Conflict)

    def test_new_learner_was_removed_by_an_older_request(self) -> None:
        """A follower's request to remove a node ends when the node is added again."""
        self.add(2)
        self.add(3)
        request = AdminRequest(to=1, from_=2, action="remove-forced", node_id=3, address="", age=0)
        self.harness.node.peers.receive(2, [request])
        self.harness.settle()
        self.acknowledge(2, 3)
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2))
        added = self.harness.node.membership.request("add-learner", 3, "127.0.0.1:8083")
        self.harness.settle()
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(added))
        self.assertEqual(self.harness.node.raft.conf_state.learners, (3,))

    def test_removal_was_undone_by_an_earlier_leader(self) -> None:
        """A leader forgets the requests of other nodes when it loses its leadership."""
        self.add(2)
        request = AdminRequest(
            to=1, from_=2, action="add", node_id=3, address="127.0.0.1:8083", age=0
        )
        self.harness.node.peers.receive(2, [request])
        self.catch_up(2)
        raft = self.harness.node.raft
        self.assertEqual(raft.conf_state.learners, (3,))
        removal = ConfChange((ConfChangeSingle(ConfChangeKind.REMOVE_NODE, 3),))
        term, index = raft.term + 1, raft.last_index + 1
        entry = seal(term, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(removal))
        append = Append(
            to=1,
            from_=2,
            term=term,
            prev_index=index - 1,
            prev_term=raft.term,
            entries=(entry,),
            commit=index,
        )
        self.harness.node.peers.receive(2, [append])
        self.harness.settle()
        self.assertEqual((raft.leader_id, raft.conf_state.learners), (2, ()))
        self.lead_again()
        self.catch_up(2)
        self.assertEqual(raft.conf_state.learners, ())

    def test_removal_went_on_after_the_node_was_added_again(self) -> None:
        """A request to add a member ends a removal that waits for the other voters."""
        self.add(2)
        self.add(3)
        for progress in self.harness.node.raft._state.progress.values():
            progress.recent_active = False
        removed = self.harness.node.membership.request("remove", 3)
        added = self.harness.node.membership.request("add", 3)
        self.failureResultOf(removed, Conflict)
        self.catch_up(2, 3)
        self.assertIsNone(self.successResultOf(added))
        self.assertEqual(self.harness.node.raft.conf_state.voters, (1, 2, 3))

    def test_node_was_added_after_its_removal_was_refused(self) -> None:
        """A removal waits for an entry that adds the node, also if its request has ended."""
        self.add(2)
        added = self.harness.node.membership.request("add", 3, "127.0.0.1:8083")
        removed = self.harness.node.membership.request("remove", 3)
        self.failureResultOf(added, Conflict)
        self.harness.pass_time(0.1)
        self.assertNoResult(removed)
        self.catch_up(2)
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(removed))
        self.assertEqual(self.harness.node.raft.conf_state.learners, ())

    def test_follower_refused_to_remove_a_node_that_it_had_asked_to_add(self) -> None:
        """A follower asks the leader, which may have begun to add the node."""
        self.add(2)
        raft = self.harness.node.raft
        self.harness.node.peers.receive(2, [Heartbeat(to=1, from_=2, term=raft.term + 1)])
        self.harness.settle()
        added = self.harness.node.membership.request("add", 3, "127.0.0.1:8083")
        removed = self.harness.node.membership.request("remove", 3)
        self.failureResultOf(added, Conflict)
        self.harness.pass_time(0.1)
        self.assertNoResult(removed)
        requests = [each for _, each in self.harness.mesh.sent if isinstance(each, AdminRequest)]
        self.assertEqual([each.action for each in requests], ["add", "remove"])
        self.assertTrue(requests[1].confirm)
        reply = AdminReply(to=1, from_=2, action="remove", node_id=3, code="", detail="")
        self.harness.node.peers.receive(2, [reply])
        self.harness.pass_time(0.1)
        self.assertIsNone(self.successResultOf(removed))

    def test_leader_confirms_a_removal(self) -> None:
        """The leader confirms a removal when the node that it has begun to add is removed."""
        self.add(2)
        add = AdminRequest(to=1, from_=2, action="add", node_id=3, address="127.0.0.1:8083")
        remove = AdminRequest(to=1, from_=2, action="remove", node_id=3, address="", confirm=True)
        self.harness.node.peers.receive(2, [add])
        self.harness.pass_time(0.1)
        self.harness.node.peers.receive(2, [remove])
        self.harness.pass_time(0.1)
        self.assertEqual(self.replies(), [("add", Conflict.code)])
        self.catch_up(2)
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.learners, ())
        self.harness.mesh.sent.clear()
        self.harness.node.peers.receive(2, [remove])  # the first confirmation may be lost
        self.harness.pass_time(0.1)
        self.assertEqual(self.replies(), [("remove", "")])

    def replies(self) -> list[tuple[str, str]]:
        sent = [each for _, each in self.harness.mesh.sent if isinstance(each, AdminReply)]
        return [(each.action, each.code) for each in sent]

    def test_new_leader_refused_to_remove_a_node_that_an_earlier_leader_adds(self) -> None:
        """A new leader first applies the changes that an earlier leader has proposed."""
        self.add(2)
        raft = self.harness.node.raft
        addition = ConfChange(
            (ConfChangeSingle(ConfChangeKind.ADD_LEARNER, 3),),
            context=encode_member(3, MemberRecord("127.0.0.1:8083")),
        )
        term, index = raft.term + 1, raft.last_index + 1
        entry = seal(term, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(addition))
        append = Append(
            to=1, from_=2, term=term, prev_index=index - 1, prev_term=raft.term, entries=(entry,)
        )
        self.harness.node.peers.receive(2, [append])
        self.harness.settle()
        self.lead_again()
        removed = self.harness.node.membership.request("remove", 3)
        self.assertNoResult(removed)
        self.catch_up(2)
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(removed))
        self.assertEqual(raft.conf_state.learners, ())

    def test_removal_was_undone_by_a_repeated_request(self) -> None:
        """The leader refuses an older request again if its first answer was lost."""
        self.add(2)
        request = AdminRequest(
            to=1, from_=2, action="add", node_id=3, address="127.0.0.1:8083", age=0
        )
        self.harness.node.peers.receive(2, [request])
        self.catch_up(2)
        removed = self.harness.node.membership.request("remove", 3)
        self.catch_up(2)
        self.assertIsNone(self.successResultOf(removed))
        self.harness.mesh.sent.clear()
        self.harness.node.peers.receive(2, [replace(request, age=1_000_000)])
        self.assertEqual(self.replies(), [("add", Conflict.code)])
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.learners, ())
        self.harness.node.peers.receive(2, [request])  # a new one
        self.catch_up(2)
        self.assertEqual(self.harness.node.raft.conf_state.learners, (3,))


class ClientRequestTests(ServingTestCase):
    """Requests of clients, which wait until the node knows the present members."""

    def test_addition_was_confirmed_after_a_removal(self) -> None:
        """A follower asks the leader to add a node again that was removed through another node."""
        follower = self.follower()
        follower.serve()
        follower.write(change(ConfChangeKind.REMOVE_NODE, 2), EntryKind.CONF_CHANGE_V2)
        added = follower.node.engine.add_member(2, "127.0.0.1:8082")
        self.assertNoResult(added)
        added.cancel()  # the client closes its connection, and the request goes on
        self.failureResultOf(added, CancelledError)
        self.assertEqual(self.requested(follower), ["add"])

    def test_removal_was_refused_after_an_addition(self) -> None:
        """A follower removes a node that was added through another node."""
        follower = self.follower()
        follower.serve()
        new = change(ConfChangeKind.ADD_LEARNER, 4, MemberRecord("127.0.0.1:8084"))
        follower.write(new, EntryKind.CONF_CHANGE_V2)
        removed = follower.node.engine.remove_member(4)
        self.assertNoResult(removed)
        self.assertEqual(self.requested(follower), ["remove"])
        removed.addErrback(lambda failure: None)  # the node is stopped

    def test_only_member(self) -> None:
        """A node without others answers by itself."""
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        removed, added = (
            harness.node.engine.remove_member(9),
            harness.node.engine.add_member(1, None),
        )
        harness.settle()
        self.failureResultOf(removed, NotFound)
        self.assertIsNone(self.successResultOf(added))

    def test_not_a_member(self) -> None:
        """A node that belongs to no cluster says so at once."""
        self.failureResultOf(self.follower().node.engine.add_member(2, None), NotMember)

    def requested(self, follower: Follower) -> list[str]:
        """Let the follower catch up, and return the changes that it requests from the leader."""
        follower.harness.settle()
        follower.confirm()
        follower.replicate()
        sent = [each for _, each in follower.harness.mesh.sent if isinstance(each, AdminRequest)]
        return [each.action for each in sent]
