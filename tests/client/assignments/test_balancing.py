"""Items are divided evenly, however they fall into partitions."""

from collections import Counter
from unittest.mock import Mock

from twisted.internet.task import Clock

from tests.client import base
from tests.client.assignments.base import SETTLED, AssignmentsTestCase
from tests.core.partitions.fleet import HeapClock, result
from tests.selection import slow
from uring.core.engine.requests import read
from uring.core.partitions.keeper import ROUND_SECONDS
from uring.core.partitions.model import load, partitions_range
from uring.core.partitions.views import view
from uring.core.recipes import partition_workers

BALANCED = 3 * ROUND_SECONDS + 2
"""Among 16 partitions, each round moves only one."""
SET = "assignments:bots"
SIX = ("bot-9", "bot-0", "bot-10", "bot-4", "bot-21", "bot-6")


class FastClock(HeapClock):
    pump = Clock.pump


class BalancingTests(AssignmentsTestCase):
    def setUp(self):
        self.patch(base, "ReactorClock", FastClock)
        super().setUp()

    def shares(self):
        counts = Counter(self.owners.values())
        return sorted(counts[worker] for worker in self.workers)

    def count_starts(self):
        return sum(map(len, self.starts.values()))

    def keys(self):
        return result(read(self.cluster.engine, partitions_range(SET)))[0].items

    def view(self):
        return view(load(SET, self.keys()), self.clock.seconds())

    def begin_with_six_items(self, workers):
        """The items are in different partitions.  By count, three workers would get 5, 1 and 0."""
        for worker in workers:
            self.begin(worker, count=16, settle=0)
        self.add(*SIX)
        self.pass_time(SETTLED)

    @slow
    def test_six_items_are_divided_evenly_among_three_workers(self):
        self.begin_with_six_items("abc")
        self.assertEqual(self.shares(), [0, 1, 5])
        self.pass_time(BALANCED)
        self.assertEqual(self.shares(), [2, 2, 2])

    @slow
    def test_removing_one_workers_items_gives_it_others(self):
        self.begin_with_six_items("abc")
        self.pass_time(BALANCED)
        for name in [name for name, worker in self.owners.items() if worker == "a"]:
            self.done(self.bots.remove(name))
        self.pass_time(BALANCED)
        self.assertEqual(self.shares(), [1, 1, 2])

    def test_a_new_worker_gets_its_share_of_the_items_and_of_the_empty_partitions(self):
        self.begin_with_six_items("a")
        self.pass_time(2)
        self.begin("b", count=16)
        self.assertEqual(self.shares(), [3, 3])
        self.assertEqual([worker["load"] for worker in self.view()["workers"]], [8, 8])

    def test_loads_are_compared_for_each_report_and_not_for_each_partition(self):
        compare = Mock(wraps=partition_workers.has_changed)
        self.patch(partition_workers, "has_changed", compare)
        self.begin("a", count=64)
        self.add(*SIX)
        self.pass_time(3)
        self.assertEqual(sum(self.view()["loads"]), 6)
        self.assertLess(compare.call_count, 16)

    @slow
    def test_a_single_item_neither_moves_nor_counts_as_too_heavy(self):
        for worker in "abc":
            self.begin(worker)
        self.add("only")
        self.pass_time(BALANCED)
        self.assertEqual(self.count_starts(), 1)
        self.assertEqual((sum(self.view()["loads"]), self.view()["too_heavy"]), (1, []))

    @slow
    def test_with_a_thousand_items_only_those_move_that_must(self):
        self.add(*(f"bot-{number}" for number in range(1000)))
        for worker in "abc":
            self.begin(worker, count=256, settle=0)
        self.pass_time(BALANCED)

        starts = self.count_starts()
        self.begin("d", count=256)
        self.pass_time(2 * BALANCED)
        self.assertLessEqual(self.count_starts() - starts, 1.5 * 250)
        self.assertLessEqual(max(self.shares()), 1.15 * 250)

        keys = self.keys()
        self.pass_time(3 * BALANCED)
        self.assertEqual(self.keys(), keys)  # a quiet set does not even write

        starts, orphans = self.count_starts(), Counter(self.owners.values())["a"]
        self.stop("a")
        self.assertEqual(len(self.owners), 1000)
        self.pass_time(BALANCED)
        self.assertEqual(self.count_starts() - starts, orphans)
        self.assertLessEqual(max(self.shares()), 1.15 * 1000 / 3)
