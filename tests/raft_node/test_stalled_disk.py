"""A cluster of three nodes, whose leader's disk does not answer for ten seconds."""

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.support.commands import get, put, values
from uring.core.keyspace.state_machine import StateMachine


class StalledDiskTests(HarnessClusterTestCase):
    def setUp(self) -> None:
        self.assertEqual(self.found(3).node.raft.conf_state.voters, (1, 2, 3))

    def test_leader(self) -> None:
        """Another node leads and accepts writes, and the old leader catches up afterwards."""
        old, other = self.harnesses[1], self.harnesses[2]
        old.disk.since = old.clock.seconds()
        old.submit(put("stalled", "v"))
        self.pass_time(5)
        leader = other.node.raft.leader_id
        self.assertIn(leader, (2, 3), "there is no new leader")
        for key in "abcde":
            answers = other.submit(put(key, "v"))
            self.pass_time(1)
            self.assertEqual(values(answers), [None])
        self.assertLess(old.directory.log.last_index(), other.directory.log.last_index())
        old.disk.since = None
        self.pass_time(2)
        status = old.node.engine.status()
        self.assertEqual((status["leader"], status["faults"], old.stopped), (leader, [], []))
        self.assertEqual(old.directory.log.last_index(), other.directory.log.last_index())
        self.assertEqual(values(old.query(get("e"), stale=True)), ["v"])
        digests = {StateMachine().digest(each.directory.state) for each in self.harnesses.values()}
        self.assertEqual(len(digests), 1)
