"""When a node with a quota reclaims the space of deleted keys."""

from tests.raft_node.base import NodeTestCase
from tests.selection import slow
from tests.support.commands import put
from uring.core.keyspace.commands import Compact, DeleteRange
from uring.core.keyspace.history import present
from uring.core.keyspace.records import CLIENT
from uring.raft_node.maintenance import reclamation
from uring.raft_node.store.state import StateStore

QUOTA = 2_000_000
VALUE_BYTES = QUOTA // 200
"""LevelDB's size estimate can miss one value in each table, and its own thread merges tables at any
time.  With large values, the usage would depend on how far that thread has got."""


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
        for number in range(QUOTA * percent // 100 // VALUE_BYTES):
            self.write(put(f"k{number:03}", "x" * VALUE_BYTES))
        self.running.node.compaction.flush()
        self.running.settle()

    def free(self, percent):
        """Delete keys in one command, so that no flush can separate the deletions."""
        count = QUOTA * percent // 100 // VALUE_BYTES
        self.write(DeleteRange(CLIENT + b"k", CLIENT + b"k%03d" % count))

    @slow
    def test_usage_falls_after_deletions_below_the_quota(self):
        self.fill(75)
        self.wait(3)
        self.assertGreater(self.running.node.space.data_bytes, 0.7 * QUOTA)
        self.free(30)
        self.wait(15)
        self.assertLess(self.running.node.space.data_bytes, 0.5 * QUOTA)

    def test_nothing_is_reclaimed_far_below_the_quota(self):
        self.fill(60)
        self.wait(3)
        self.assertEqual(self.passes, 0)

    @slow
    def test_small_writes_and_history_compactions_cause_no_further_pass(self):
        self.fill(110)
        for _ in range(10):
            self.write(put("timers/a/paused", ""))
            self.write(Compact(present(self.running.directory.state)[0]))
            self.wait(1)
        self.assertEqual(self.passes, 1)

    @slow
    def test_retries_become_rarer_while_the_data_stays_large(self):
        self.patch(reclamation, "RETRY_SECONDS", 4.0)
        self.fill(85)
        self.wait(25)
        self.assertEqual(self.passes, 3)

    @slow
    def test_pass_of_ten_seconds_is_not_repeated_for_ninety(self):
        self.fill(85)
        self.running.pass_time(11.0)  # the background thread does not run meanwhile
        self.running.settle()
        self.free(10)
        self.wait(85)
        self.assertEqual(self.passes, 1)

    @slow
    def test_node_rests_after_a_slow_pass(self):
        self.fill(85)
        self.running.pass_time(3.0)  # the background thread does not run meanwhile
        self.running.settle()
        self.free(10)
        self.wait(10)
        self.assertEqual(self.passes, 1)
        self.wait(20)
        self.assertEqual(self.passes, 2)
