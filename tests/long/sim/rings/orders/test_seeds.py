"""A few seeds with orders, and the bugs that they must find."""

import gc

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.bugs import find
from tests.long.sim.rings.orders import incidents
from tests.long.sim.rings.orders.world import OrderWorld
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow

ORDERS = Options(layer="orders")
BUGS = {
    "an order does not skip a generation": (incidents.LostWorker, 2),
    "a load deletes the files that it replaces": (incidents.TenantRollback, 36),
    "a lost worker's directory can join again": (incidents.LostWorker, 14),
    "a lost ring's directory can join its successor": (incidents.LostSite, 0),
    "recovering everything skips the vnodes that have started empty": (
        incidents.EmptySuccessor,
        15,
    ),
}
"""Planted bugs, with the incident that reveals each, and the first seed to try."""


def seeds_with(*faults, first=0):
    seeds = range(first, first + 300)
    return (it for it in seeds if OrderWorld(it, ORDERS).plot.faults[: len(faults)] == faults)


class OrderSeedTests(SynchronousTestCase):
    def tearDown(self):
        """Ignore the errors of coroutines that are discarded with their killed processes."""
        gc.collect()
        self.flushLoggedErrors()

    def assert_passes(self, seed):
        self.assertEqual(simulate(seed, ORDERS).problem, "", command(seed, ORDERS))

    @slow
    def test_first_seed_passes(self):
        self.assert_passes(0)

    @slow
    def test_orders_keep_their_guarantees_if_the_loader_or_the_cluster_is_lost(self):
        for incident in dict.fromkeys(incidents.INCIDENTS):
            for sequel in incidents.LostLoader, incidents.RestoreToOrder, incidents.RollbackToOrder:
                self.assert_passes(next(seeds_with(incident, sequel)))

    @slow
    def test_planted_bugs_are_found(self):
        for name, (incident, first) in BUGS.items():
            self.assertIsNotNone(find(name, ORDERS, seeds_with(incident, first=first)), name)
