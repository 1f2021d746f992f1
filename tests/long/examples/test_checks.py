"""The checks of the examples notice what a broken lock would cause."""

import time

from twisted.trial.unittest import SynchronousTestCase

from examples.accounts import ledger
from tests.long.examples.checks import problems_of_ledger


class LedgerTests(SynchronousTestCase):
    def setUp(self):
        self.patch(ledger, "PATH", self.mktemp())
        ledger.create()
        self.confirmed = []

    def deposit(self, token):
        self.confirmed.append(("a", ledger.deposit("a", 1, token)))

    def test_one_after_the_other(self):
        self.deposit(1)
        self.deposit(2)
        self.assertEqual(problems_of_ledger(ledger.PATH, self.confirmed), [])
        self.assertEqual(len(problems_of_ledger(ledger.PATH, self.confirmed[1:])), 1)

    def test_two_simultaneous_holders_are_detected(self):
        def meanwhile(seconds):
            patch.restore()
            self.deposit(1)

        patch = self.patch(time, "sleep", meanwhile)
        self.deposit(2)
        found = problems_of_ledger(ledger.PATH, self.confirmed)
        self.assertEqual(found, ["two holders: a went from 1 to 1"])

    def test_an_old_fencing_token_is_rejected(self):
        self.deposit(2)
        self.assertRaises(ledger.Outdated, self.deposit, 1)
