"""Several nodes in harnesses, whose messages are delivered once per tick."""

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node_harness import TICK, make_harness
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.peers.hello import Hello


class HarnessClusterTestCase(SynchronousTestCase):
    def found(self, size=1, **settings):
        """Start a cluster whose leader is node 1."""
        self.harnesses, self.settings = {}, settings
        self.start(1)
        for node_id in range(2, size + 1):
            self.add(node_id)
        return self.harnesses[1]

    def start(self, node_id):
        harness = make_harness(self.mktemp(), node_id == 1, node_id, **self.settings)
        self.addCleanup(harness.close)
        harness.settle()
        self.harnesses[node_id] = harness
        return harness

    def add(self, node_id):
        harness, leader = self.start(node_id), self.harnesses[1].node
        instance = harness.directory.identity.instance_id
        hello = Hello(1, b"", node_id, instance, f"host:{node_id}", cluster_version=VERSION)
        leader.admission.on_hello(hello)
        harness.node.admission.clusters[1] = b"c" * 16
        added = leader.membership.request("add", node_id)
        self.pass_time(2)
        self.successResultOf(added)
        return harness

    def pass_time(self, seconds):
        """Deliver all messages, and let the disks work that are not stalled."""
        for _ in range(round(seconds / TICK)):
            for node_id, harness in self.harnesses.items():
                harness.pass_time(TICK)
                if harness.disk.since is None:
                    harness.settle()
                sent, harness.mesh.sent = harness.mesh.sent, []
                for to, message in sent:
                    if to in self.harnesses:
                        self.harnesses[to].node.peers.receive(node_id, [message])
