"""Which nodes a member lets connect, and whose responses it counts."""

from msgspec.structs import replace

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from tests.support.commands import put
from tests.support.node_harness import RecordingMesh, make_harness
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.peers.hello import Hello

NEW_DISK = b"n" * 16


class AdmissionTests(HarnessClusterTestCase):
    def setUp(self):
        self.leader = self.found(2)
        self.admission = self.leader.node.admission

    def hello(self, node_id, **changes):
        instance = self.harnesses[node_id].directory.identity.instance_id
        hello = Hello(1, b"c" * 16, node_id, instance, f"host:{node_id}", cluster_version=VERSION)
        return replace(hello, **changes)

    def refusal(self, node_id, **changes):
        refusal = self.admission.check(self.hello(node_id, **changes))
        return refusal and refusal.code

    def test_a_member_is_accepted(self):
        self.assertIsNone(self.refusal(2))

    @slow
    def test_a_node_of_another_cluster_is_refused(self):
        self.assertEqual(self.refusal(2, cluster_id=b"o" * 16), "cluster")

    def test_a_node_with_the_same_id_is_refused(self):
        self.assertEqual(self.refusal(1), "self")
        self.assertEqual(self.refusal(1, instance_id=NEW_DISK), "id")

    def test_a_release_that_cannot_apply_the_log_is_refused(self):
        self.assertEqual(self.refusal(2, cluster_version=VERSION - 1), "level")

    def test_a_member_that_has_lost_its_disk_is_refused(self):
        self.assertEqual(self.refusal(2, instance_id=NEW_DISK), "instance")

    def test_a_member_with_another_disk_and_a_longer_log_connects_but_commits_nothing(self):
        hello = self.hello(2, instance_id=NEW_DISK, applied=1000)
        self.assertIsNone(self.admission.check(hello))
        self.admission.on_hello(hello)
        results = self.leader.submit(put("a", "1"))
        self.pass_time(0.3)
        self.assertEqual(results, [])

    def test_a_connection_that_the_loaded_members_forbid_is_closed(self):
        """The members are loaded again after a snapshot is installed."""
        self.leader.node.context.hellos[2] = self.hello(2, instance_id=NEW_DISK)
        self.leader.mesh.renewed.clear()
        self.admission.load()
        self.assertEqual(self.leader.mesh.renewed, [2])


class AdviceTests(HarnessClusterTestCase):
    def advice(self, code, by):
        """Return what a new node tells its clients after a problem with a member."""
        problem = {"address": "host:1", "code": code, "by": by, "reason": "the reason"}
        self.patch(RecordingMesh, "problems", lambda mesh: [problem])
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=2)
        self.addCleanup(harness.close)
        return harness.node.engine.status()["unavailable"]

    def test_a_node_that_was_refused_for_its_disk_says_how_to_add_it_again(self):
        self.assertIn("registered with another data directory", self.advice("instance", "there"))

    def test_a_node_that_reaches_no_member_says_why(self):
        advice = self.advice("refused", "here")
        self.assertIn("cannot reach any member at host:1 (the reason)", advice)
