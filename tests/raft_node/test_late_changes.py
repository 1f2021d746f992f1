"""Late copies of requests that change the members or the leader."""

from twisted.internet.defer import Deferred

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from uring.core.keyspace.commands import Call
from uring.errors import (
    Conflict,
    IdempotencyKeyReused,
    NotFound,
    NotMember,
    StampExpired,
)
from uring.raft_node.peers.messages import AdminRequest
from uring.request_handlers.auth.tokens import AddToken, RemoveToken
from uring.request_handlers.cluster import members
from uring.request_handlers.idempotent_tasks import Stamp, run_once


@slow
class LateChangeTests(HarnessClusterTestCase):
    def setUp(self):
        self.leader = self.found(3).node
        self.call = Call("call", self.leader.engine.stamp())

    def run_at(self, node_id, task, call=None):
        engine = self.harnesses[node_id].node.engine
        key, stamp = (call.key, call.stamp) if call else (None, None)
        running = Deferred.fromCoroutine(run_once(engine, task, key, stamp))
        self.pass_time(2)
        return running

    def add_learner(self):
        added = self.leader.engine.add_member(4, "host:4", True)
        self.pass_time(1)
        self.successResultOf(added)

    def remove_and_add(self):
        self.add_learner()
        self.successResultOf(self.run_at(2, members.RemoveNode(4), self.call))
        self.assertNotIn(4, self.leader.engine.members())
        self.add_learner()

    def test_empty_node(self):
        """It does not know the cluster version, so it must not say that there are no stamps."""
        self.start(4)
        self.failureResultOf(self.run_at(4, Stamp()), NotMember)

    def test_a_late_removal_does_not_remove_a_readded_member(self):
        self.remove_and_add()
        self.failureResultOf(self.run_at(3, members.RemoveNode(4), self.call), Conflict)
        self.assertIn(4, self.leader.engine.members())

    def test_removal_without_an_answer(self):
        """The change itself finishes its call, also if the node that was asked has ended."""
        self.add_learner()
        self.leader.engine.remove_member(4, False, self.call)
        self.pass_time(1)
        self.assertTrue(self.harnesses[3].node.engine.is_finished(self.call))

    def test_follower_has_paused(self):
        """A follower may pause after its own check, and ask the leader much later."""
        self.remove_and_add()
        late = {"action": "remove", "node_id": 4, "address": "", "idempotency_key": "call"}
        self.leader.peers.receive(3, [AdminRequest(to=1, from_=3, stamp=self.call.stamp, **late)])
        self.pass_time(2)
        self.assertIn(4, self.leader.engine.members())

    def test_a_failed_removal_stays_failed_when_it_is_retried(self):
        self.failureResultOf(self.run_at(2, members.RemoveNode(4), self.call), NotFound)
        self.add_learner()
        self.failureResultOf(self.run_at(3, members.RemoveNode(4), self.call), Conflict)

    def test_reused_key_does_not_confirm_the_removal_of_another_token(self):
        _, first, second = (
            self.successResultOf(self.run_at(1, AddToken(role)))[1]["id"]
            for role in ("admin", "write", "write")
        )
        self.successResultOf(self.run_at(2, RemoveToken(first), self.call))
        self.failureResultOf(self.run_at(3, RemoveToken(second), self.call), IdempotencyKeyReused)
        self.assertEqual(
            self.successResultOf(self.run_at(3, RemoveToken(first), self.call))[0], 200
        )
        transfer = self.run_at(3, members.TransferLeader(2), self.call)
        self.failureResultOf(transfer, IdempotencyKeyReused)

    def test_a_removal_with_an_expired_stamp_changes_nothing(self):
        self.add_learner()
        self.failureResultOf(self.run_at(2, members.RemoveNode(4), Call("a", 99)), StampExpired)
        self.assertIn(4, self.leader.engine.members())

    def test_a_late_transfer_does_not_move_the_leadership_again(self):
        self.successResultOf(self.run_at(3, members.TransferLeader(2), self.call))
        self.successResultOf(self.run_at(3, members.TransferLeader(1)))
        self.failureResultOf(self.run_at(3, members.TransferLeader(2), self.call), Conflict)
        self.assertTrue(self.leader.raft.is_leader)
