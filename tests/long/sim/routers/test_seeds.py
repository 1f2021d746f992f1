"""A few seeds of the router layer, and the bugs that they must find."""

import gc
from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.bugs import find
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow

ROUTERS = Options(layer="routers")
BUGS = (
    "a claim overwrites the key's record",
    "a release does not wait for the lifespan's end",
    "an interrupted call is cancelled only by a stop",
    "a stop never abandons a call",
)


class RouterSeedTests(SynchronousTestCase):
    def tearDown(self):
        """Ignore the errors of coroutines that are discarded with their killed processes."""
        gc.collect()
        self.flushLoggedErrors()

    def test_first_seeds_pass(self):
        for seed in range(2):
            self.assertEqual(simulate(seed, ROUTERS).problem, "", command(seed, ROUTERS))

    @slow
    def test_workers_keep_their_guarantees_under_faults(self):
        counts = Counter()
        for seed in range(20):
            outcome = simulate(seed, ROUTERS)
            self.assertEqual(outcome.problem, "", command(seed, ROUTERS))
            counts += outcome.operations + outcome.faults
        for kind in ("executed", "forwarded", "claimed", "refused: full", "replayed request"):
            self.assertGreater(counts[kind], 0, kind)
        for kind in ("interrupted", "cancelled", "abandoned", "evicted", "drained"):
            self.assertGreater(counts[kind], 0, kind)

    @slow
    def test_planted_bugs_are_found(self):
        for name in BUGS:
            self.assertIsNotNone(find(name, ROUTERS, range(50)), name)
