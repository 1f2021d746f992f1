"""A node that reaches no leader sends its clients on."""

from tests.raft_node.base import NodeTestCase
from tests.support.commands import get, put
from tests.support.node_harness import ELECTION, TICK
from uring.core.engine.callbacks import Retryable
from uring.core.keyspace.commands import DeleteRange, Once, Revoke, RevokeWithin
from uring.errors import NoLeader, OutcomeUnknown
from uring.raft_node.members import cluster_version
from uring.raft_node.peers.messages import Forward
from uring.raft_node.raft.messages import Heartbeat, ReadIndex


class CutOffTests(NodeTestCase):
    """A follower that hears its leader, but gets no answers."""

    def setUp(self):
        self.patch(cluster_version, "FLOOR", 1)  # the follower has applied no version yet
        self.follower = self.harness(bootstrap=False)
        self.follower.directory.set_cluster_id(b"c" * 16)
        self.wait(TICK)

    def wait(self, seconds):
        for _ in range(round(seconds / TICK)):
            self.follower.node.peers.receive(2, [Heartbeat(to=1, from_=2, term=1)])
            self.follower.settle()
            self.follower.clock.advance(TICK)

    def test_repeatable_requests(self):
        """Reads and writes with a key are answered after an election timeout, and only once."""
        write = self.follower.submit(Once("key", put("a", "b")))
        read = self.follower.query(get("a"))
        self.wait(0.8 * ELECTION)
        self.assertEqual((write, read), ([], []))
        self.assertIn(Forward, [type(message) for _, message in self.follower.mesh.sent])
        for seconds in (0.4 * ELECTION, 5.0):
            self.wait(seconds)
            self.assertEqual(list(map(type, write + read)), [OutcomeUnknown, NoLeader])

    def test_unlock(self):
        """An Unlock can be repeated, whatever keys its lease has.  A revocation alone cannot."""
        delete = DeleteRange(b"ka")
        unlocks = (Retryable([delete, RevokeWithin(7, keys)]) for keys in ((), (b"ka",)))
        requests = *unlocks, [Revoke(7)]
        answers = [], [], []
        for commands, found in zip(requests, answers, strict=True):
            self.follower.node.command_batches.add(commands, found.extend)
        self.wait(1.2 * ELECTION)
        kinds = [set(map(type, found)) for found in answers]
        self.assertEqual(kinds, [{OutcomeUnknown}, {OutcomeUnknown}, set()])

    def test_later_requests(self):
        """A client that comes from another cut-off node must not wait a second time."""
        self.wait(1.2 * ELECTION)
        write, read = self.follower.submit(put("a", "b")), self.follower.query(get("a"))
        self.assertEqual(list(map(type, write + read)), [NoLeader, NoLeader])
        self.failureResultOf(self.follower.node.engine.catch_up(), NoLeader)

    def test_leader_answers_again(self):
        """One confirmation is enough, also if it takes several ticks."""
        self.wait(1.4 * ELECTION)
        *_, asked = (each for _, each in self.follower.mesh.sent if type(each) is ReadIndex)
        self.follower.node.reads.confirm(asked.context, 0)
        self.assertEqual(self.follower.submit(put("a", "b")), [])

    def test_other_writes(self):
        """A write that its client cannot repeat waits for the next leader."""
        write = self.follower.submit(put("a", "b"))
        self.wait(4.5)
        self.assertEqual(write, [])
        self.wait(1.0)
        self.assertEqual(list(map(type, write)), [OutcomeUnknown])

    def test_own_pause(self):
        """After a pause of the process, the leader's answer may be waiting in a socket."""
        read = self.follower.query(get("a"))
        self.follower.settle()
        self.follower.clock.advance(3 * ELECTION)
        self.assertEqual(read, [])

    def test_slow_commit(self):
        """A write keeps waiting for a slow disk while reads are confirmed."""
        leader = self.leader()
        write = leader.submit(Once("key", put("a", "b")))
        leader.pass_time(3 * ELECTION)
        self.assertEqual(write, [])
