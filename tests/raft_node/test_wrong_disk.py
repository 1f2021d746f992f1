"""A member that returns with an older copy of its data directory."""

from pathlib import Path

from msgspec.structs import replace

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from tests.support.commands import get, put
from tests.support.disk import copy_live
from tests.support.node_harness import make_harness
from tests.support.watch_harness import Recorder
from uring.core.watch import Watch
from uring.errors import Unavailable
from uring.raft_node.peers.hello import Hello
from uring.raft_node.raft.messages import Heartbeat


class OlderCopyTests(HarnessClusterTestCase):
    def setUp(self):
        self.leader = self.found(2)
        self.copy = copy_live(self.harnesses[2].directory.path, Path(self.mktemp()))
        self.leader.submit(put("beep", "boop"))
        self.pass_time(1.5)

    def restart(self, path):
        """Start node 2 again; return what it gets from node 1 before any message of Raft."""
        self.harnesses[2].close()
        harness = self.harnesses[2] = make_harness(path, False, 2)
        self.addCleanup(harness.close)
        self.leader.mesh.sent.clear()
        self.leader.node.peers.on_up(2)
        harness.node.peers.receive(1, [message for _, message in self.leader.mesh.sent])
        return harness

    @slow
    def test_noticed_when_it_connects(self):
        """This needs no leader, so the copy cannot vote first."""
        (reason,) = self.restart(self.copy).stopped
        self.assertIn("has lost entries that it had acknowledged", reason)

    @slow
    def test_noticed_after_its_hello_has_gained_the_cluster_id(self):
        hellos = self.leader.node.context.hellos
        hellos[2] = replace(hellos[2], cluster_id=b"c" * 16)
        (reason,) = self.restart(self.copy).stopped
        self.assertIn("has lost entries that it had acknowledged", reason)

    @slow
    def test_a_node_restarts_normally_on_its_own_directory(self):
        harness = self.restart(self.harnesses[2].directory.path)
        self.pass_time(2)
        self.assertEqual((harness.stopped, harness.node.engine.is_current()), ([], True))

    @slow
    def test_new_directory(self):
        """A replacement need not have the entries that the lost directory had applied."""
        self.leader.node.context.hellos[2] = Hello(1, b"", 2, b"n" * 16, "host:2")
        self.assertEqual(self.restart(self.mktemp()).stopped, [])

    def test_a_diverged_node_stops_serving_and_sending(self):
        harness, sink = self.harnesses[2], Recorder()
        node, term = harness.node, harness.node.raft.term
        node.context.runner.on_diverged = node.withdraw
        node.engine.watch(Watch(prefix=b"k"), sink)
        self.assertEqual(node.hub.count(b""), 1)
        node.peers.receive(1, [Heartbeat(to=2, from_=1, term=term, commit=99)])
        harness.mesh.sent.clear()
        answers = [*harness.query(get("beep"), stale=True), *harness.submit(put("a", "b"))]
        self.assertEqual([type(each) for each in answers], [Unavailable] * 2)
        status = node.engine.status()
        self.assertEqual(status["fault_codes"], ["diverged"])
        self.assertEqual({status["unavailable"], *map(str, answers)}, set(status["faults"]))
        self.assertIn("first compare the members", status["unavailable"])
        self.assertEqual((node.engine.is_current(), node.hub.count(b"")), (False, 0))
        node.peers.receive(1, [Heartbeat(to=2, from_=1, term=term)])
        harness.pass_time(5)
        self.assertEqual((harness.mesh.sent, harness.stopped), ([], []))


class RecoveredClusterTests(HarnessClusterTestCase):
    def test_spare_forgets_what_a_node_has_applied_in_another_cluster(self):
        member = self.found(1)
        spare, instance = self.start(2), member.directory.identity.instance_id
        spare.node.admission.on_hello(Hello(1, b"c" * 16, 1, instance, "host:1"))
        self.pass_time(1.5)
        applied = member.directory.state.applied_index
        self.assertGreater(applied, 0)
        for cluster, expected in ((b"c" * 16, applied), (b"r" * 16, 0)):
            spare.node.admission.on_hello(Hello(1, cluster, 1, instance, "host:1"))
            spare.mesh.sent.clear()
            spare.pass_time(1.5)
            reports = [each for to, each in spare.mesh.sent if to == 1]
            self.assertEqual({each.seen_applied for each in reports}, {expected})
