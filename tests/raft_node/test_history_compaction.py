"""The leader compacts the history, and each node deletes the old changes."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import put
from tests.support.disk import ManualDisk
from tests.support.node_harness import TICK, NodeHarness, make_harness
from uring.core.keyspace import history
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.records import CLIENT
from uring.raft_node.maintenance import history_compaction


class HistoryCompactionTests(SynchronousTestCase):
    def start(self, **settings: Any) -> NodeHarness:
        harness = make_harness(self.mktemp(), **settings)
        self.addCleanup(harness.close)
        harness.settle()
        return harness

    def puts(self, harness: NodeHarness, count: int, value: str = "1") -> None:
        for _ in range(count):
            harness.submit(put("a", value))
            for _ in range(2):  # the first tick finds the excess, the second one proposes
                harness.settle()
                harness.pass_time(TICK)
        harness.settle()

    def records(self, harness: NodeHarness) -> int:
        return len([*harness.directory.state.iterate(b"c")])

    def test_number_of_changes(self) -> None:
        """The history has at most the configured number of revisions, and 7/8 of it afterwards."""
        harness = self.start(history_entries=16)
        self.puts(harness, 15)
        self.assertEqual(history.floor(harness.directory.state), 0)
        self.puts(harness, 1)
        self.assertEqual(history.floor(harness.directory.state), 17 - 14)
        self.assertEqual(self.records(harness), 16)
        harness.node.compaction.flush()
        harness.settle()
        self.assertEqual(self.records(harness), 15)

    def test_the_history_is_compacted_while_the_reader_is_busy(self) -> None:
        harness = self.start(history_entries=4)
        harness.node.context.reader = ManualDisk()
        self.puts(harness, 5)
        self.assertGreater(history.floor(harness.directory.state), 0)

    @slow
    def test_size(self) -> None:
        """The same applies to the size of the changes."""
        harness = self.start(history_bytes=20_000)
        self.puts(harness, 100, "x" * 1000)
        state = harness.directory.state
        floor, newest = history.floor(state), history.present(state)[0]
        self.assertLess(floor, newest - 5)
        self.assertGreater(floor, newest - 12)

    def floor(self, harness: NodeHarness, seconds: float = 0) -> int:
        for _ in range(round(seconds / TICK)):
            harness.pass_time(TICK)
            harness.settle()
        return history.floor(harness.directory.state)

    @slow
    def test_age(self) -> None:
        """Without limits, young changes are kept, and the newest ones at any age."""
        self.patch(history_compaction, "NEWEST_REVISIONS", 8)
        harness = self.start(history_seconds=10)
        self.puts(harness, 20)
        self.assertEqual(self.floor(harness, 5), 0)
        self.puts(harness, 20)
        self.assertEqual(self.floor(harness, 4), 21)
        self.assertIn(self.floor(harness, 20), (41 - 8, 41 - 7))

    def test_recent_history_is_kept_if_clients_compact(self) -> None:
        self.patch(history_compaction, "NEWEST_REVISIONS", 8)
        harness = self.start(history_seconds=1, client_compacts=True)
        self.puts(harness, 20)
        self.assertEqual(self.floor(harness, 3), 0)

    @slow
    def test_caps(self) -> None:
        """The cap and the free space win over the age, with one warning."""
        self.patch(history_compaction, "NEWEST_BYTES", 1000)
        self.patch(history_compaction, "HISTORY_CAP_BYTES", 40_000)
        for spare, kept, advice in ((10**9, 17, "--history-bytes"), (40_000, 8, "free space")):
            harness = self.start(disk_reserve=10**6, free_bytes=lambda n=spare: 10**6 + n)
            events: list[Any] = []
            harness.node.context.log.observer = events.append
            self.puts(harness, 60, "x" * 1000)
            self.assertApproximates(61 - self.floor(harness), kept, 2)
            (warning,) = (each for each in events if "cap" in each["log_format"])
            self.assertIn(advice, warning["advice"])

    def test_old_revision(self) -> None:
        """Old revisions are read in a thread."""
        harness = self.start()
        self.puts(harness, 2)
        self.puts(harness, 1, "2")
        answers = harness.query(Range(CLIENT + b"a", revision=3), stale=True)
        harness.clock.advance(0)
        self.assertEqual(answers, [])
        harness.settle()
        (found,) = answers
        self.assertIsInstance(found, RangeResult)
        self.assertEqual(found.items[0].value, b"1")
