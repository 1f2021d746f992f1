"""A leader in a harness, whose new members are played by the test."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers import base
from tests.support.node_harness import make_harness
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.peers.hello import Hello
from uring.raft_node.raft.messages import (
    Append,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    VoteResponse,
)


def hello(node_id: int, **changes: Any) -> Hello:
    """Return the hello of a node of the harness's cluster."""
    fields = {"address": f"127.0.0.1:808{node_id}", "cluster_version": VERSION}
    return base.hello(node_id, **{**fields, **changes})


class MembershipTestCase(SynchronousTestCase):
    """A leader of one."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.admission = self.harness.node.admission

    def catch_up(self, *node_ids: int) -> None:
        """Let these nodes acknowledge everything that they were sent."""
        for _ in range(5):
            self.acknowledge(*node_ids)
            self.harness.pass_time(0.1)
            self.harness.settle()

    def acknowledge(self, *node_ids: int) -> None:
        """Let these nodes acknowledge what they were sent, without a tick."""
        sent, self.harness.mesh.sent = self.harness.mesh.sent, []
        for to, message in sent:
            if to in node_ids and isinstance(message, Append):
                last = message.prev_index + len(message.entries)
                answer = AppendResponse(to=1, from_=to, term=message.term, index=last)
                self.harness.node.peers.receive(to, [answer])
            elif to in node_ids and isinstance(message, Heartbeat):
                beat = HeartbeatResponse(to=1, from_=to, term=message.term)
                self.harness.node.peers.receive(to, [beat])
        self.harness.settle()

    def lead_again(self) -> None:
        self.win_election()
        self.harness.settle()
        self.assertTrue(self.harness.node.raft.is_leader)

    def become_follower(self) -> None:
        """Let node 2 lead."""
        term = self.harness.node.raft.term + 1
        self.harness.node.peers.receive(2, [Heartbeat(to=1, from_=2, term=term)])
        self.harness.settle()

    def win_election(self) -> None:
        """Let node 1, a follower, receive the vote of node 2, without a turn after it."""
        raft = self.harness.node.raft
        raft.campaign()
        for pre in (True, False):
            self.harness.node.context.schedule_turn()
            self.harness.settle()
            vote = VoteResponse(to=1, from_=2, term=raft.term + pre, pre=pre)
            self.harness.node.peers.receive(2, [vote])

    def add(self, node_id: int) -> None:
        self.admission.on_hello(hello(node_id))
        done = self.harness.node.membership.request("add", node_id)
        self.harness.settle()
        self.catch_up(*range(2, node_id + 1))
        self.assertIsNone(self.successResultOf(done))

    def pending(self, deferred: Deferred[None]) -> None:
        """Check that there is no answer yet; that of the node's end is of no interest."""
        self.assertNoResult(deferred)
        deferred.addErrback(lambda failure: None)

    def refusal(self, deferred: Deferred[None]) -> str:
        return str(self.failureResultOf(deferred).value)
