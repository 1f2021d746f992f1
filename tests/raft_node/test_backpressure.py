"""A large store slows down its writes before LevelDB would stop them."""

from tests.raft_node.base import NodeTestCase
from tests.support.commands import put
from tests.support.node_harness import TICK
from uring.raft_node.maintenance import backpressure
from uring.raft_node.store import database
from uring.raft_node.store.database import Database


class BackpressureTests(NodeTestCase):
    def start(self, tables, large_store_bytes=0):
        self.tables = tables
        self.patch(database, "LARGE_STORE_BYTES", large_store_bytes)
        self.patch(Database, "level_0_tables", lambda _: self.tables)
        self.patch(backpressure, "SLOWEST_SECONDS", 4.0)
        self.running = self.leader(log_entries_max=5)
        self.running.pass_time(TICK)
        self.running.settle()

    def waits(self, share, count):
        """Return the seconds that each write of this share of the journal has waited."""
        value = "x" * int(share * self.running.directory.log.journal.file.size)
        waits = []
        for _ in range(count):
            began = self.running.clock.seconds()
            answers = self.running.submit(put("k", value))
            self.running.settle()
            while not answers:
                self.running.pass_time(TICK)
                self.running.settle()
            waits.append(self.running.clock.seconds() - began)
        return waits

    def test_heavy_writes_are_spread_evenly_before_the_stop(self):
        self.start(11)
        waits = self.waits(1 / 40, 6)
        self.assertAlmostEqual(sum(waits), 5 * 0.2, delta=0.15)
        self.assertLess(max(waits), 0.3)

    def test_light_writes_never_wait(self):
        self.start(6)
        self.assertEqual(self.waits(0, 3), [0, 0, 0])

    def test_nothing_waits_while_compactions_keep_up(self):
        self.start(4)
        self.assertEqual(self.waits(1 / 40, 6), [0] * 6)

    def test_small_store_is_not_slowed_down(self):
        self.start(11, large_store_bytes=1 << 30)
        self.assertEqual(self.waits(1 / 40, 6), [0] * 6)

    def test_no_flush_begins_while_it_would_block_all_writes(self):
        self.start(12)
        state = self.running.directory.state
        before = state.synced_index
        self.waits(0, 6)
        self.assertEqual(state.synced_index, before)
        self.tables = 0
        self.running.pass_time(TICK)
        self.waits(0, 1)
        self.assertGreater(state.synced_index, before)
