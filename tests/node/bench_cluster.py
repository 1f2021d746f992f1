"""Several nodes on benches, whose messages are delivered once per tick."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node import TICK, make_bench
from uring.node.members.cluster_version import VERSION
from uring.peers.hello import Hello


class BenchClusterTestCase(SynchronousTestCase):
    def found(self, size=1, **settings):
        """Start a cluster whose leader is node 1."""
        self.benches, self.settings = {}, settings
        self.start(1)
        for node_id in range(2, size + 1):
            self.add(node_id)
        return self.benches[1]

    def start(self, node_id):
        bench = make_bench(self.mktemp(), node_id == 1, node_id, **self.settings)
        self.addCleanup(bench.close)
        bench.settle()
        self.benches[node_id] = bench
        return bench

    def add(self, node_id):
        bench, leader = self.start(node_id), self.benches[1].node
        instance = bench.directory.identity.instance_id
        hello = Hello(1, b"", node_id, instance, f"host:{node_id}", cluster_version=VERSION)
        leader.admission.on_hello(hello)
        bench.node.admission.clusters[1] = b"c" * 16
        added = leader.membership.request("add", node_id)
        self.pass_time(2)
        self.successResultOf(added)
        return bench

    def pass_time(self, seconds):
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
