"""Balancing by load, with the real client and keeper on a Clock."""

from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests.core.partitions.experiments import balance
from tests.core.partitions.fleet import Fleet, findings, zipf
from tests.selection import slow
from uring.client.partitions import partition_count
from uring.core.engine.requests import write
from uring.core.keyspace.commands import Put


def balanced(count=64, workers=4, skew=0.7, seconds=45):
    fleet = Fleet(count)
    fleet.rates = zipf(count, skew)
    fleet.start_many(workers, balance="load", ttl=60)
    fleet.run(seconds)
    return fleet


class BalancingTests(SynchronousTestCase):
    @slow
    def test_limits(self):
        """Loads are even within a minute, by small rounds, and then rest although they vary."""
        found = balance(128, 8, 0.8, seed=0, rest_seconds=120)
        self.assertGreater(found.before, 3)
        self.assertFalse(found.wrong(128), found)

    @slow
    def test_writes_of_many_workers(self):
        """200 workers that start together, and whose loads keep changing, report in turn."""
        fleet = Fleet(400)
        fleet.rates = zipf(400, 0.3)
        fleet.start_many(200, balance="load", ttl=600)
        fleet.run(28, lambda: fleet.vary(0.9))
        self.assertGreater(len(fleet.reports), 300)
        self.assertLess(max(Counter(map(int, fleet.reports)).values()), 20)

    @slow
    def test_load_is_divided_by_weight(self):
        fleet = Fleet(64)
        fleet.rates = zipf(64, 0.6)
        for label, weight in (("a", 1), ("b", 1), ("c", 4)):
            fleet.start(label, weight=weight, balance="load")
        fleet.run(45)
        self.assertLess(fleet.imbalance(), 1.1)

    @slow
    def test_steady_loads_write_nothing(self):
        fleet = balanced(seconds=120)  # the first samples have then left the average
        writes = fleet.writes
        fleet.run(60)
        self.assertEqual(fleet.writes, writes)

    @slow
    def test_crash_with_the_keeper(self):
        """The next keeper knows the loads of a worker whose report has ended with its lease."""
        fleet = balanced(workers=5, skew=0.6)
        label = next(label for label, each in fleet.running.items() if 1 in each.numbers())
        interruptions = len(fleet.interruptions)
        fleet.replace_keeper(lambda: (fleet.kill(label), fleet.run(0.1)))
        fleet.run(0.2)
        self.assertEqual((len(fleet.served()), len(fleet.interruptions)), (64, interruptions))
        for load, rate in zip(fleet.view()["loads"], fleet.rates, strict=True):
            self.assertApproximates(load, rate, rate / 5)
        self.assertLess(fleet.imbalance(), 1.25)

    @slow
    def test_join(self):
        """A new worker gets its share at once, also if nobody is much too full without it."""
        fleet = balanced(count=128, workers=10, skew=0.4, seconds=60)
        fleet.start("new", balance="load")
        fleet.run(1)
        (new,) = [each for each in fleet.view()["workers"] if each["id"] == 11]
        self.assertApproximates(new["fullness"], 1, 0.15)
        self.assertEqual(fleet.view()["moves"][0]["reason"], "join")

    @slow
    def test_idle(self):
        """Partitions without any load are distributed by their number."""
        fleet = Fleet(30)
        fleet.start_many(2, balance="load")
        fleet.run(30)
        fleet.start("new", balance="load")
        fleet.run(30)
        self.assertEqual(set(fleet.sizes().values()), {10})

    @slow
    def test_restart(self):
        """A worker with a name gets the same partitions again, and nothing else moves."""
        fleet = Fleet(64)
        fleet.rates = zipf(64, 0.7)
        fleet.start_many(4, is_named=True, balance="load")
        fleet.run(60)
        before = {label: each.numbers() for label, each in fleet.running.items()}
        fleet.stop("w1")
        fleet.run(12)
        fleet.start("w1", worker="w1", balance="load")
        fleet.run(30)
        self.assertEqual({label: each.numbers() for label, each in fleet.running.items()}, before)

    @slow
    def test_workers_without_reports(self):
        """Their partitions count with the mean, and the result comes to rest."""
        fleet = Fleet(64)
        fleet.rates = zipf(64, 0.7)
        fleet.start_many(3, balance="load")
        fleet.start("old")
        fleet.run(90)
        found, interruptions = fleet.view(), len(fleet.interruptions)
        theirs = fleet.running["old"].numbers()
        others = [load for part, load in enumerate(found["loads"]) if part not in theirs]
        self.assertApproximates(found["loads"][theirs[0]], sum(others) / len(others), 1)
        self.assertLess(found["imbalance"], 1.2)
        fleet.run(90)
        self.assertEqual(len(fleet.interruptions), interruptions)

    @slow
    def test_a_partition_that_is_too_heavy_is_reported(self):
        fleet = balanced(skew=2.0)
        self.assertEqual([each["partition"] for each in fleet.view()["too_heavy"]], [0])
        (finding,) = findings(fleet)
        self.assertIn("partition 0 is too heavy", finding.text)
        self.assertIn("uring partitions resize jobs 320", finding.next[0])
        self.assertEqual(findings(balanced(skew=0.5)), [])

    @slow
    def test_resize(self):
        """After a resize, all partitions are served, and are balanced again."""
        fleet = balanced(count=32)
        fleet.rates = zipf(64, 0.7, fleet.random)
        fleet.done(partition_count.resize(fleet.cluster.client(), "jobs", 64))
        fleet.run(60)
        self.assertEqual(len(fleet.served()), 64)
        self.assertLess(fleet.imbalance(), 1.2)

    def test_view(self):
        """``load`` is still the number of partitions; samples and moves are kept."""
        fleet = balanced()
        found = fleet.view()
        self.assertEqual([each["load"] for each in found["workers"]], [*fleet.sizes().values()])
        self.assertApproximates(found["imbalance"], fleet.imbalance(), 0.02)
        first, *_, last = found["history"]["workers"]["1"]
        self.assertGreater(first, 1.5 * last)
        moves = Counter()
        for each in found["moves"]:
            moves["jobs", each["reason"]] += each["count"]
        self.assertEqual(moves["jobs", "balance"], len(fleet.interruptions))
        self.assertEqual(moves, fleet.cluster.engine.measures.partition_moves)

    @slow
    def test_damaged_notes(self):
        """Invalid values in the new keys never keep partitions from being served."""
        fleet = balanced(count=8, workers=2, seconds=20)
        engine = fleet.cluster.engine
        values = (b"", b"null", b"[1]", b'{"loads":[-1]}', b'{"count":0,"ranges":[[0,7]]}')
        for number, value in enumerate(values):
            for key in ("keeper/crashes", "keeper/loads", "keeper/moves", "keeper/samples/0"):
                fleet.done(write(engine, Put(f"kpartitions/jobs/{key}".encode(), value)))
            fleet.done(write(engine, Put(b"kpartitions/jobs/paused", value)))
            fleet.view()
            fleet.stop(next(iter(fleet.running)))
            fleet.start(f"new{number}", balance="load")
            fleet.run(6)
            self.assertEqual(len(fleet.served()), 8)
