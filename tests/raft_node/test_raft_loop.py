"""The messages that a node sends after its writes to the disk."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.scripted_leader import Follower
from uring.raft_node.raft.messages import Append, AppendResponse


class AcknowledgementTests(SynchronousTestCase):
    def test_several_entries(self) -> None:
        """A follower acknowledges all entries of one write to the disk with one message."""
        follower = Follower(self.mktemp())
        self.addCleanup(follower.harness.close)
        follower.serve()
        harness, first = follower.harness, len(follower.log)
        for _ in range(3):
            follower.write(b"")
        harness.mesh.sent.clear()
        for index in range(first, first + 3):  # the first write begins before the others arrive
            append = Append(
                to=3,
                from_=1,
                term=1,
                prev_index=index,
                prev_term=1,
                entries=(follower.log[index],),
                commit=first,
            )
            follower.node.peers.receive(1, [append])
            harness.clock.advance(0)
        harness.settle()
        sent = [each.index for _, each in harness.mesh.sent if type(each) is AppendResponse]
        self.assertEqual(sent, [first + 1, first + 3])
