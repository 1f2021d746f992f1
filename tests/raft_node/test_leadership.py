"""The early election after the process of the leader has ended."""

from tests.raft_node.scripted_leader import ServingTestCase
from uring.raft_node.raft.messages import Vote, VoteResponse


class LostLeaderTests(ServingTestCase):
    """Node 3 has followed node 1, whose address now refuses connections."""

    def setUp(self):
        self.own = self.follower()
        self.own.serve()
        self.node, self.harness = self.own.node, self.own.harness
        self.node.leadership.on_refused(1)

    def receive(self, message):
        self.node.peers.receive(2, [message])
        self.harness.settle()

    def campaigns(self):
        """Let another connection be refused; return the terms that the node then asks for."""
        self.harness.mesh.sent.clear()
        self.node.leadership.on_refused(1)
        self.harness.clock.advance(1.25 * self.node.context.settings.lost_leader)
        self.harness.settle()
        return [each.term for to, each in self.harness.mesh.sent if to == 2 and type(each) is Vote]

    def test_repeated(self):
        """A campaign is repeated if it gets no answer, and after a split vote."""
        self.assertEqual([self.campaigns(), self.campaigns()], [[2], [2]])
        self.receive(VoteResponse(to=3, from_=2, term=2, pre=True))
        self.receive(VoteResponse(to=3, from_=2, term=2, reject=True))
        self.assertEqual(self.campaigns(), [3])

    def test_voter_waits(self):
        """A node that has voted does not compete with the winner, of which it has not heard yet."""
        self.receive(Vote(to=3, from_=2, term=2, last_index=len(self.own.log), last_term=1))
        self.assertEqual(self.node.raft.term, 2)
        self.assertEqual([self.campaigns(), self.campaigns()], [[], []])
