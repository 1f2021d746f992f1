"""A few short seeds, on both kinds of site."""

import subprocess

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.long.operators.drill import Plan
from tests.long.operators.site import ONE, THREE
from tests.selection import slow
from tests.support.programs import python
from tests.support.waiting import TEST_SECONDS

EVENTS = 3


@slow
class SeedTests(SynchronousTestCase):
    def assert_passes(self, seed, shape):
        """The drill has a process of its own, because it gives up some of root's privileges."""
        self.assertEqual(Plan.of_seed(seed, EVENTS).shape, shape)
        options = "--first-seed", seed, "--seeds", 1, "--events", EVENTS
        done = subprocess.run(
            python("-m", "tests.long.operators", "drill", *options),
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TEST_SECONDS,
        )
        self.assertEqual(done.returncode, 0, done.stdout)

    def test_one_machine_accounts_for_every_write(self):
        self.assert_passes(16, ONE)

    def test_three_machines_account_for_every_write_despite_foreign_workers_and_a_copy(self):
        steps = list(Plan.of_seed(5180, EVENTS).steps.values())
        self.assertEqual(steps, [["other backup"], ["stranger"], ["copied cluster"]])
        self.assert_passes(5180, THREE)
