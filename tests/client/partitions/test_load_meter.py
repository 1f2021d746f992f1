"""The loads that a worker measures, and work that exits."""

from decimal import Decimal
from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.client.partitions.base import PartitionsTestCase
from uring.client.partitions.load_meter import SAMPLE_SECONDS, LoadMeter


def measured(rates, inherited=None):
    """Return the load after each sample."""
    meter, loads = LoadMeter(inherited), []
    meter.sample(0.0)
    for number, rate in enumerate(rates, 1):
        meter.add(rate * SAMPLE_SECONDS)
        meter.sample(number * SAMPLE_SECONDS)
        loads.append(meter.load())
    return loads


class MeterTests(SynchronousTestCase):
    def test_random_variation_is_smoothed(self):
        random = Random(1)
        loads = measured(random.uniform(80, 120) for _ in range(200))[20:]
        self.assertTrue(all(92 < each < 108 for each in loads))

    def test_step(self):
        """A clear change is followed within five samples, in both directions."""
        for before, after in ((10, 100), (100, 10), (100, 0), (0, 100)):
            loads = measured([before] * 30 + [(before + after) / 2] + [after] * 5)
            self.assertApproximates(loads[-1], after, 15)

    def test_bursts(self):
        """A burst every 40 seconds is a steady load."""
        loads = measured(([1000] + [0] * 9) * 20)[75:]
        self.assertTrue(all(90 < each < 110 for each in loads), loads)

    def test_inherited(self):
        """The backlog after a move hardly counts."""
        self.assertEqual(measured([300], inherited=100), [140])

    def test_a_late_sample_is_averaged_over_the_elapsed_time(self):
        meter = LoadMeter()
        meter.sample(0.0)
        meter.add(600)
        meter.sample(60.0)
        self.assertEqual(meter.load(), 10)

    def test_the_start_of_the_work_does_not_lower_its_load(self):
        """The work starts 2.9 s before a sample, and adds its load after each second."""
        meter = LoadMeter()
        meter.add(2)
        meter.sample(2.9)
        self.assertIsNone(meter.load())
        meter.add(SAMPLE_SECONDS)
        meter.sample(2.9 + SAMPLE_SECONDS)
        self.assertEqual(meter.load(), 1)


class WorkerTests(PartitionsTestCase):
    def test_invalid_loads_and_balance_modes_are_rejected(self):
        self.assertRaises(ValueError, self.jobs, balance="cpu")
        self.begin("a", balance="load")
        _, part = self.working[0]
        for amount in (0, 1.5, True, Decimal("2.5")):
            part.add_load(amount)
        for amount in (-1, float("nan"), float("inf"), 10**400, Decimal("NaN")):
            self.assertRaises(ValueError, part.add_load, amount)
        for amount in (None, "1", [1]):
            self.assertRaises(TypeError, part.add_load, amount)

    def test_exit_is_a_crash(self):
        """Work that calls sys.exit() may end the next worker, too."""
        self.begin("a")

        async def work(part):
            if part.number == 7:
                raise SystemExit(1)
            await Deferred()

        running = self.start(self.jobs(worker="b").run(work))
        self.pass_time(1.0)
        self.failureResultOf(running, SystemExit)
        self.assertEqual(self.loads(), {"a": 8})
        self.assertEqual(self.cluster.engine.measures.partition_crashes["jobs"], 1)
