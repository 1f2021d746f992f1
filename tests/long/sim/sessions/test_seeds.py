"""A few seeds of the session layer, and the bugs that they must find."""

import gc
from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.bugs import find
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow

SESSIONS = Options(layer="sessions")
BUGS = (
    "an unreachable process is gone although it is listed",
    "forwarding a session needs a lease",
)


class SessionSeedTests(SynchronousTestCase):
    def tearDown(self):
        """Ignore the errors of coroutines that are discarded with their killed processes."""
        gc.collect()
        self.flushLoggedErrors()

    def test_first_seed_passes(self):
        self.assertEqual(simulate(0, SESSIONS).problem, "", command(0, SESSIONS))

    @slow
    def test_sessions_keep_their_guarantees_under_faults(self):
        counts = Counter()
        for seed in range(10):
            outcome = simulate(seed, SESSIONS)
            self.assertEqual(outcome.problem, "", command(seed, SESSIONS))
            counts += outcome.operations
        for kind in ("continued", "started again", "forwarded", "drain idle", "drain alone"):
            self.assertGreater(counts[kind], 0, kind)

    @slow
    def test_planted_bugs_are_found(self):
        for name in BUGS:
            self.assertIsNotNone(find(name, SESSIONS, range(50)), name)
