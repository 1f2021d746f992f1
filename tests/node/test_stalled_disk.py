"""A cluster of three nodes, whose leader's disk does not answer for ten seconds."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import get, put, values
from tests.support.node import TICK, make_bench
from uring.keyspace.state_machine import StateMachine
from uring.node.members.cluster_version import VERSION
from uring.peers.hello import Hello


class StalledDiskTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.benches = {n: make_bench(self.mktemp(), n == 1, n) for n in (1, 2, 3)}
        for bench in self.benches.values():
            self.addCleanup(bench.close)
            bench.settle()
        leader = self.benches[1].node
        for n in (2, 3):
            instance = self.benches[n].directory.identity.instance_id
            leader.admission.on_hello(
                Hello(1, b"", n, instance, f"host:{n}", cluster_version=VERSION)
            )
            self.benches[n].node.admission.clusters[1] = b"c" * 16
            added = leader.membership.request("add", n)
            self.pass_time(2)
            self.successResultOf(added)
        self.assertEqual(leader.raft.conf_state.voters, (1, 2, 3))

    def pass_time(self, seconds: float) -> None:
        """Deliver all messages, and let the disks work that are not stalled."""
        for _ in range(round(seconds / TICK)):
            for node_id, bench in self.benches.items():
                bench.pass_time(TICK)
                if bench.disk.since is None:
                    bench.settle()
                sent, bench.mesh.sent = bench.mesh.sent, []
                for to, message in sent:
                    if to in self.benches:
                        self.benches[to].node.peers.receive(node_id, [message])

    def test_leader(self) -> None:
        """Another node leads and accepts writes, and the old leader catches up afterwards."""
        old, other = self.benches[1], self.benches[2]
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
        digests = {StateMachine().digest(each.directory.state) for each in self.benches.values()}
        self.assertEqual(len(digests), 1)
