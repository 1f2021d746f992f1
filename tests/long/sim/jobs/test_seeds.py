"""A few seeds of the job layer, and the bugs that they must find."""

import gc
import hashlib
import os
import subprocess
import sys
from collections import Counter

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.bugs import find
from tests.long.sim.jobs.world import WORKLOADS
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow

JOBS = Options(layer="jobs")
QUICK_BUGS = {
    "a job ignores a cancellation in the outbox": 14,
    "a relayed change is applied again": 44,
    "a step in progress counts as a loss": 11,
    "a timer starts early": 25,
    "a result keeps its traceback above the quota": 37,
}
"""Planted bugs, and the first seeds to try."""


def traced_outcomes(seeds):
    return [simulate(seed, Options(layer="jobs", trace=True)) for seed in seeds]


def digest_of(outcomes):
    return hashlib.sha256(repr([each.trace for each in outcomes]).encode()).hexdigest()


def digest_in_another_process(seeds):
    program = f"import {__name__} as tests; print(tests.digest_of(tests.traced_outcomes({seeds})))"
    path = os.pathsep.join(filter(None, sys.path))
    environment = {**os.environ, "PYTHONHASHSEED": "17", "PYTHONPATH": path}
    words = [sys.executable, "-c", program]
    return subprocess.check_output(words, env=environment, text=True).strip()


class JobSeedTests(SynchronousTestCase):
    def tearDown(self):
        """Ignore the errors of coroutines that are discarded with their killed processes."""
        gc.collect()
        self.flushLoggedErrors()

    @slow
    def test_each_workload_keeps_its_guarantees_under_faults_and_seeds_are_repeatable(self):
        operations = Counter()
        faults = Counter()
        outcomes = traced_outcomes(range(len(WORKLOADS)))
        for outcome in outcomes:
            self.assertEqual(outcome.problem, "", command(outcome.seed, JOBS))
            operations += outcome.operations
            faults += outcome.faults
        for kind in (
            "set",
            "commits",
            "jobs that fail",
            "resume",
            "grants",
            "items served",
            "repairs",
        ):
            self.assertGreater(operations[kind], 0, kind)
        for kind in ("kill worker", "lost reply", "wrong clock", "database away", "full quota"):
            self.assertGreater(faults[kind], 0, kind)
        seeds = (0, 1, 2, 6, 8, 9)
        self.assertEqual(digest_in_another_process(seeds), digest_of(outcomes[it] for it in seeds))

    def test_full_cluster_keeps_its_guarantees_under_faults(self):
        options = Options(layer="jobs", quota=True)
        outcome = simulate(0, options)
        self.assertEqual(outcome.problem, "", command(0, options))
        self.assertGreater(outcome.operations["results above the quota"], 0)

    @slow
    def test_planted_bugs_are_found(self):
        for name, first in QUICK_BUGS.items():
            self.assertIsNotNone(find(name, JOBS, range(first, first + 100)), name)
