"""Partitions that end their workers, and workers that keep crashing, on a Clock."""

from twisted.trial.unittest import SynchronousTestCase

from tests.core.partitions.experiments import contain, kill_at_random
from tests.core.partitions.fleet import Fleet, findings
from tests.selection import slow
from uring.core.partitions import operator_actions


def with_bad(*parts, count=16, workers=3, delay=0.0):
    fleet = Fleet(count, bad=dict.fromkeys(parts, lambda: delay))
    fleet.start_many(workers)
    return fleet


def aside(fleet):
    return [each["partition"] for each in fleet.view()["set_aside"]]


class BadPartitionTests(SynchronousTestCase):
    def tearDown(self):
        self.assertEqual(self.flushLoggedErrors(), [])

    @slow
    def test_a_crashing_partition_is_contained_within_the_limits(self):
        for seed, delay in enumerate((0.0, 2.0)):
            found = contain(delay, seed, later_seconds=70)
            self.assertFalse(found.wrong(), found)

    @slow
    def test_retries(self):
        """The pauses grow, and a repaired partition is served again."""
        fleet = with_bad(5)
        fleet.run(130)
        pauses = [round(fleet.crashes[n] - fleet.crashes[n - 1]) for n in (-2, -1)]
        self.assertEqual(pauses, [30, 60])
        (finding,) = findings(fleet)
        self.assertIn("partition 5 is set aside", finding.text)
        fleet.bad.clear()
        fleet.run(130)
        self.assertEqual((len(fleet.served()), findings(fleet)), (16, []))

    @slow
    def test_resume_retries_a_partition_that_was_set_aside(self):
        fleet = with_bad(5)
        fleet.run(25)
        fleet.bad.clear()
        self.assertEqual((aside(fleet), len(fleet.served())), ([5], 15))
        fleet.act(operator_actions.resume, [5], fleet.now)
        fleet.run(0.2)
        self.assertEqual((len(fleet.served()), fleet.view()["moves"][0]["reason"]), (16, "retry"))

    @slow
    def test_new_keepers(self):
        """The search goes on although the keeper changes every second."""
        fleet = with_bad(5)
        fleet.run(40, fleet.replace_keeper)
        self.assertEqual((aside(fleet), len(fleet.served())), ([5], 15))
        self.assertLessEqual(len(fleet.crashes), 7)

    @slow
    def test_a_single_worker_sets_a_crashing_partition_aside(self):
        fleet = with_bad(5, workers=1)
        fleet.run(40)
        self.assertEqual((aside(fleet), len(fleet.served())), ([5], 15))

    @slow
    def test_several_crashing_partitions_are_all_set_aside(self):
        fleet = with_bad(2, 7, 13)
        fleet.run(120)
        self.assertEqual(aside(fleet), [2, 7, 13])

    @slow
    def test_slow(self):
        """Work that ends its process only after 20 seconds is found, too."""
        fleet = with_bad(5, delay=20.0)
        fleet.run(330)
        self.assertEqual(aside(fleet), [5])

    def test_single_crash(self):
        """All partitions of the worker move at once."""
        fleet = with_bad()
        fleet.run(2)
        fleet.kill("w0")
        fleet.run(0.1)
        self.assertEqual((len(fleet.served()), fleet.view()["moves"][0]["reason"]), (16, "crash"))

    @slow
    def test_planned_stops(self):
        """Workers that stop are no crashes, even if nobody returns for their partitions."""
        fleet = Fleet(16)
        fleet.start("stays")
        for number in range(6):
            fleet.start("stops", worker="stops" if number % 2 else None, grace=1)
            fleet.run(1)
            self.assertEqual(set(fleet.sizes().values()), {8})
            fleet.stop("stops")
            fleet.run(1.5)
            self.assertEqual(len(fleet.served()), 16)
        self.assertEqual(fleet.cluster.engine.measures.partition_crashes["jobs"], 0)

    @slow
    def test_random_kills(self):
        """They set nothing aside, also if they hit workers on probation, and soon delay nothing."""
        for seed in (1, 2, 8):
            found = kill_at_random(8, 3, (2, 5), seed)
            self.assertFalse(found.is_aside)
            self.assertLess(max(found.later), 0.5)

    @slow
    def test_beside_a_crashing_worker(self):
        """Crashes for another reason do not hide a bad partition."""
        for delay in (0.0, 1.2):
            fleet = with_bad(5, delay=delay)
            while not aside(fleet):
                self.assertLess(len(fleet.crashes), 30)
                fleet.start("crashing", worker="crashing")
                fleet.run(2)
                if "crashing" in fleet.running:
                    fleet.kill("crashing")
                fleet.run(0.1)
            self.assertEqual(aside(fleet), [5])


@slow
class CrashingWorkerTests(SynchronousTestCase):
    def crash(self, fleet, starts, has_witness=True, **options):
        """Start and kill a worker; return the times of the starts."""
        times = []
        for _ in range(starts):
            times.append(fleet.now)
            fleet.start("crashing", **options)
            fleet.run(2)
            fleet.kill("crashing", has_witness=has_witness)
            fleet.run(0.1)
        return times

    def check(self, **options):
        fleet = with_bad(count=32)
        fleet.run(40)
        third = self.crash(fleet, 20, **options)[2]
        self.assertEqual([each for each in fleet.interruptions if each[0] >= third], [])
        self.assertEqual(len(fleet.served()), 32)
        return fleet

    def test_named(self):
        """After its repair, it gets partitions when it has stayed up."""
        fleet = self.check(worker="crashing")
        fleet.start("repaired", worker="crashing")
        fleet.run(5)
        (finding,) = findings(fleet)
        self.assertIn("worker crashing (process", finding.evidence[0])
        fleet.run(6)
        self.assertEqual((fleet.sizes()["repaired"], findings(fleet)), (8, []))

    def test_by_host_and_command(self):
        self.check()

    def test_without_a_witness(self):
        """Each process would inherit the partitions of the last one, and nobody would work."""
        fleet = with_bad(count=32)
        fleet.run(40)
        self.crash(fleet, 20, has_witness=False, worker="crashing")
        self.assertEqual(len(fleet.served()), 32)
        self.assertEqual([each for each in fleet.interruptions if each[2] != "crashing"][8:], [])

    def test_only_worker(self):
        """Work is never withheld from all workers."""
        fleet = Fleet(8)
        for began in self.crash(fleet, 10, worker="crashing"):
            self.assertTrue(any(0 < at - began < 1 for at, _, _ in fleet.starts))

    def test_last_healthy_worker_ends(self):
        fleet = with_bad(workers=1)
        fleet.run(40)
        self.crash(fleet, 3, worker="crashing")
        fleet.start("crashing", worker="crashing")
        fleet.run(1)
        self.assertEqual(fleet.sizes()["crashing"], 0)
        fleet.stop("w0")
        fleet.run(0.5)
        self.assertEqual(fleet.sizes(), {"crashing": 16})

    def test_undrain_ends_the_probation(self):
        fleet = with_bad(workers=1)
        fleet.run(40)
        self.crash(fleet, 3, worker="crashing")
        fleet.start("crashing", worker="crashing")
        fleet.run(1)
        fleet.act(operator_actions.undrain, "crashing", fleet.now)
        fleet.run(0.5)
        self.assertEqual(fleet.sizes()["crashing"], 8)
