"""When a node with a quota reclaims the space of deleted keys."""

from tests.raft_node.test_node import NodeTestCase
from tests.support.commands import delete, put
from uring.core.keyspace.commands import Compact
from uring.core.keyspace.history import present
from uring.raft_node.maintenance import reclamation
from uring.raft_node.store.state import StateStore

QUOTA = 2_000_000


class ReclamationTests(NodeTestCase):
    def setUp(self):
        self.passes = 0
        merge = StateStore.merge

        def count(state):
            self.passes += 1
            return merge(state)

        self.patch(StateStore, "merge", count)
        self.running = self.leader(quota=QUOTA)

    def write(self, command):
        self.running.submit(command)
        self.running.settle()

    def wait(self, seconds):
        for _ in range(seconds):
            self.running.pass_time(1.0)
            self.running.settle()

    def fill(self, percent):
        for number in range(percent // 5):
            self.write(put(f"k{number}", "x" * (QUOTA // 20)))
        self.running.node.compaction.flush()
        self.running.settle()

    def test_usage_falls_after_deletions_below_the_quota(self):
        self.fill(75)
        self.wait(3)
        self.assertGreater(self.running.node.space.data_bytes, 0.7 * QUOTA)
        for number in range(6):
            self.write(delete(f"k{number}"))
        self.wait(15)
        self.assertLess(self.running.node.space.data_bytes, 0.5 * QUOTA)

    def test_nothing_is_reclaimed_far_below_the_quota(self):
        self.fill(60)
        self.wait(3)
        self.assertEqual(self.passes, 0)

    def test_small_writes_and_history_compactions_cause_no_further_pass(self):
        self.fill(110)
        for _ in range(10):
            self.write(put("timers/a/paused", ""))
            self.write(Compact(present(self.running.directory.state)[0]))
            self.wait(1)
        self.assertEqual(self.passes, 1)

    def test_retries_become_rarer_while_the_data_stays_large(self):
        self.patch(reclamation, "RETRY_SECONDS", 4.0)
        self.fill(85)
        self.wait(25)
        self.assertEqual(self.passes, 3)

    def test_node_rests_after_a_slow_pass(self):
        self.fill(85)
        self.running.pass_time(3.0)  # the background thread does not run meanwhile
        self.running.settle()
        self.write(delete("k0"))
        self.wait(10)
        self.assertEqual(self.passes, 1)
        self.wait(20)
        self.assertEqual(self.passes, 2)
