"""A few seeds of the ring layer, and the bugs that they must find."""

import gc
import hashlib
import os
import subprocess
import sys
from collections import Counter
from itertools import islice

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.__main__ import command
from tests.long.sim.bugs import find
from tests.long.sim.rings.plots import STRAINS, WEIGHTS
from tests.long.sim.rings.restored_files import FilesWithNewDirectory
from tests.long.sim.rings.world import RingWorld
from tests.long.sim.runs import simulate
from tests.long.sim.world import Options
from tests.selection import slow

RINGS = Options(layer="rings")
SEEDS = range(8)
BUGS = {
    "a worker drops whatever the cluster says is not its own": 16,
    "a forced recovery does not list the losing copies": 16,
    "a directory forgets the IDs of its unanswered joins": 8,
    "a sender dumps while blocks are open": 0,
}
"""Planted bugs, and the first seeds to try: those before them do not find the bug."""
EVICTION_BUGS = {
    "a key's block ends before its lifespan has saved": 0,
    "an eviction never ends a stream": 6,
    "a move does not wait for downloads and tasks": 9,
    "a ring's key does not linger for its abandoned calls": 157,
}


def seeds_with_routers(count, first=0):
    seeds = (seed for seed in range(first, 1000) if RingWorld(seed, RINGS).key_options is not None)
    return islice(seeds, count)


def seeds_with(fault, count):
    seeds = (seed for seed in range(1000) if fault in RingWorld(seed, RINGS).plot.faults)
    return islice(seeds, count)


def traced_outcomes():
    return [simulate(seed, Options(layer="rings", trace=True)) for seed in SEEDS]


def digest_of(outcomes):
    return hashlib.sha256(repr([each.trace for each in outcomes]).encode()).hexdigest()


def digest_in_another_process():
    program = f"import {__name__} as tests; print(tests.digest_of(tests.traced_outcomes()))"
    path = os.pathsep.join(filter(None, sys.path))
    environment = {**os.environ, "PYTHONHASHSEED": "17", "PYTHONPATH": path}
    words = [sys.executable, "-c", program]
    return subprocess.check_output(words, env=environment, text=True).strip()


class RingSeedTests(SynchronousTestCase):
    def tearDown(self):
        """Ignore the errors of coroutines that are discarded with their killed processes."""
        gc.collect()
        self.flushLoggedErrors()

    @slow
    def test_first_seeds_pass(self):
        for seed in range(2):
            self.assertEqual(simulate(seed, RINGS).problem, "", command(seed, RINGS))

    @slow
    def test_workers_keep_their_guarantees_under_faults_and_each_seed_is_repeatable(self):
        operations = Counter()
        faults = Counter()
        outcomes = traced_outcomes()
        for outcome in outcomes:
            self.assertEqual(outcome.problem, "", command(outcome.seed, RINGS))
            operations += outcome.operations
            faults += outcome.faults
        for kind in ("writes", "load", "NotOwner", "recover"):
            self.assertGreater(operations[kind], 0, kind)
        for kind in ("fault at commit", "lost reply", "join ring", "change weight"):
            self.assertGreater(faults[kind], 0, kind)
        self.assertEqual(digest_in_another_process(), digest_of(outcomes))

    @slow
    def test_workers_keep_their_guarantees_under_each_rare_fault(self):
        wanted = {*WEIGHTS, *STRAINS}
        for seed in range(200):
            plot = RingWorld(seed, RINGS).plot
            if found := wanted.intersection((*plot.faults, plot.strain)):
                wanted -= found
                self.assertEqual(simulate(seed, RINGS).problem, "", command(seed, RINGS))
            if not wanted:
                return
        self.fail(f"no seed has {sorted(each.kind for each in wanted)}")

    @slow
    def test_routers_keep_the_guarantees_and_evict_their_keys(self):
        wanted = {"lifespan", "socket", "events", "task"}
        for seed in seeds_with_routers(30):
            outcome = simulate(seed, RINGS)
            self.assertEqual(outcome.problem, "", command(seed, RINGS))
            wanted = {kind for kind in wanted if not outcome.operations.get(f"evicted {kind}")}
            if not wanted:
                return
        self.fail(f"no seed evicts {sorted(wanted)}")

    @slow
    def test_planted_bugs_in_evictions_are_found(self):
        for name, first in EVICTION_BUGS.items():
            self.assertIsNotNone(find(name, RINGS, seeds_with_routers(30, first)), name)

    @slow
    def test_planted_deletion_of_files_without_a_mark_is_found(self):
        seeds = seeds_with(FilesWithNewDirectory, 30)
        self.assertIsNotNone(find("a worker deletes files without a mark", RINGS, seeds))

    @slow
    def test_planted_bugs_are_found(self):
        for name, first in BUGS.items():
            self.assertIsNotNone(find(name, RINGS, range(first, first + 200)), name)
