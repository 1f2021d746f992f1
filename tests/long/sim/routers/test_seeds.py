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
BUGS = {
    "a claim overwrites the key's record": 0,
    "a release does not wait for the lifespan's end": 0,
    "an interrupted call is cancelled only by a stop": 12,
    "a stop never abandons a call": 4,
}
"""Planted bugs, and the first seeds to try: those before them do not find the bug."""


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
        for name, first in BUGS.items():
            self.assertIsNotNone(find(name, ROUTERS, range(first, 50)), name)
