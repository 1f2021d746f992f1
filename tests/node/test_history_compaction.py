"""The leader compacts the history, and each node deletes the old changes."""

from __future__ import annotations

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import put
from tests.support.node import TICK, Bench, make_bench
from uring.keyspace import history
from uring.keyspace.commands import Range, RangeResult
from uring.keyspace.records import CLIENT
from uring.node.maintenance import history_compaction


class HistoryCompactionTests(SynchronousTestCase):
    def start(self, **settings: Any) -> Bench:
        bench = make_bench(self.mktemp(), **settings)
        self.addCleanup(bench.close)
        bench.settle()
        return bench

    def puts(self, bench: Bench, count: int, value: str = "1") -> None:
        for _ in range(count):
            bench.submit(put("a", value))
            for _ in range(2):  # the first tick finds the excess, the second one proposes
                bench.settle()
                bench.pass_time(TICK)
        bench.settle()

    def records(self, bench: Bench) -> int:
        return len([*bench.directory.state.iterate(b"c")])

    def test_number_of_changes(self) -> None:
        """The history has at most the configured number of revisions, and 7/8 of it afterwards."""
        bench = self.start(history_entries=16)
        self.puts(bench, 15)
        self.assertEqual(history.floor(bench.directory.state), 0)
        self.puts(bench, 1)
        self.assertEqual(history.floor(bench.directory.state), 17 - 14)
        self.assertEqual(self.records(bench), 16)
        bench.node.compaction.flush()
        bench.settle()
        self.assertEqual(self.records(bench), 15)

    def test_size(self) -> None:
        """The same applies to the size of the changes."""
        bench = self.start(history_bytes=20_000)
        self.puts(bench, 100, "x" * 1000)
        state = bench.directory.state
        floor, newest = history.floor(state), history.present(state)[0]
        self.assertLess(floor, newest - 5)
        self.assertGreater(floor, newest - 12)

    def floor(self, bench: Bench, seconds: float = 0) -> int:
        for _ in range(round(seconds / TICK)):
            bench.pass_time(TICK)
            bench.settle()
        return history.floor(bench.directory.state)

    def test_age(self) -> None:
        """Without limits, young changes are kept, and the newest ones at any age."""
        self.patch(history_compaction, "NEWEST_REVISIONS", 8)
        bench = self.start(history_seconds=10)
        self.puts(bench, 20)
        self.assertEqual(self.floor(bench, 5), 0)
        self.puts(bench, 20)
        self.assertEqual(self.floor(bench, 4), 21)
        self.assertIn(self.floor(bench, 20), (41 - 8, 41 - 7))

    def test_client_compacts(self) -> None:
        self.patch(history_compaction, "NEWEST_REVISIONS", 8)
        bench = self.start(history_seconds=1, client_compacts=True)
        self.puts(bench, 20)
        self.assertEqual(self.floor(bench, 3), 0)

    def test_caps(self) -> None:
        """The cap and the free space win over the age, with one warning."""
        self.patch(history_compaction, "NEWEST_BYTES", 1000)
        self.patch(history_compaction, "HISTORY_CAP_BYTES", 40_000)
        for spare, kept, advice in ((10**9, 17, "--history-bytes"), (40_000, 8, "free space")):
            bench = self.start(disk_reserve=10**6, free_bytes=lambda n=spare: 10**6 + n)
            events: list[Any] = []
            bench.node.context.log.observer = events.append
            self.puts(bench, 60, "x" * 1000)
            self.assertApproximates(61 - self.floor(bench), kept, 2)
            (warning,) = (each for each in events if "cap" in each["log_format"])
            self.assertIn(advice, warning["advice"])

    def test_old_revision(self) -> None:
        """Old revisions are read in a thread."""
        bench = self.start()
        self.puts(bench, 2)
        self.puts(bench, 1, "2")
        answers = bench.query(Range(CLIENT + b"a", revision=3), stale=True)
        bench.clock.advance(0)
        self.assertEqual(answers, [])
        bench.settle()
        (found,) = answers
        self.assertIsInstance(found, RangeResult)
        self.assertEqual(found.items[0].value, b"1")
