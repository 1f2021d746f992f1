"""The leader holds a log of a tenth of its store's size for a follower that is away."""

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from tests.support.commands import get, put, values
from uring.raft_node import snapshot_transfer
from uring.raft_node.snapshot_transfer import SnapshotTransfers

STORE_BYTES = 2_000_000
VALUE = "v" * 10_000
RESERVE = 100 << 20


class LaggingFollowerTests(HarnessClusterTestCase):
    def setUp(self):
        self.patch(snapshot_transfer, "HOLD_SECONDS", 0.0)  # the members join by snapshots
        self.free = RESERVE
        self.leader = self.found(
            3,
            log_entries_max=4,
            trailing_entries=1,
            disk_reserve=RESERVE,
            free_bytes=lambda: self.free,
        )
        for part in range(8):
            count = STORE_BYTES // 8 // len(VALUE)
            puts = [put(f"stored/{part}/{number}", VALUE) for number in range(count)]
            self.leader.node.engine.submit(puts, lambda results: None)
            self.pass_time(0.2)
        self.write(0.03)  # so that no large entry shares a block with the held ones
        for harness in self.harnesses.values():
            harness.node.compaction.flush()
        self.snapshots = []
        send = SnapshotTransfers.send

        def note(transfers, message):
            self.snapshots.append(message.to)
            send(transfers, message)

        self.patch(SnapshotTransfers, "send", note)

    def write(self, share):
        for number in range(int(share * STORE_BYTES) // len(VALUE)):
            self.leader.submit(put(f"k{number}", VALUE))
            self.pass_time(0.1)

    def miss(self, node_id, share):
        """Let a node miss this share of the store's size, and check that it catches up."""
        follower = self.harnesses.pop(node_id)
        while not self.leader.node.raft.is_leader or node_id == self.leader.node.context.id:
            self.pass_time(0.1)
            self.leader = max(self.harnesses.values(), key=lambda it: it.node.raft.is_leader)
        self.write(share)
        self.harnesses[node_id] = follower
        self.pass_time(3)
        self.assertEqual(values(follower.query(get("k10"), stale=True)), [VALUE])

    @slow
    def test_follower_that_missed_less_than_a_tenth_needs_no_snapshot(self):
        self.miss(3, 0.08)
        self.assertEqual(self.snapshots, [])

    @slow
    def test_previous_leader_needs_no_snapshot(self):
        self.miss(1, 0.08)
        self.assertEqual(self.snapshots, [])

    @slow
    def test_follower_that_missed_more_gets_a_snapshot(self):
        self.miss(3, 0.2)
        self.assertEqual(self.snapshots, [3])

    @slow
    def test_log_is_dropped_once_the_follower_has_caught_up(self):
        self.miss(3, 0.08)
        self.write(0.05)
        self.assertLess(self.leader.directory.log.held.size_after(0), 3 * len(VALUE))

    @slow
    def test_full_disk_holds_no_log(self):
        del self.harnesses[3]
        self.write(0.08)
        log = self.leader.directory.log
        self.assertGreater(log.held.size_after(0), 10 * len(VALUE))
        self.free = RESERVE - 1
        self.leader.node.compaction.flush()
        self.leader.settle()
        self.assertEqual(log.held.size_after(0), 0)
