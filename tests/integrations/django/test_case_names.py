"""The selection of Django's cases by name."""

import os
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.django import cases
from tests.selection import all_tests

WAIT = f"{cases.PREFIX}locks.WaitTests"
TOKEN = f"{cases.PREFIX}locks.TokenTests"


class CaseNameTests(SynchronousTestCase):
    def test_each_module_of_cases_maps_to_existing_tests(self):
        existing = {test.id() for test in all_tests(f"{__package__}.test_project")}
        mapped, _ = cases.translate([cases.PREFIX + topic for topic in cases.TOPICS])
        self.assertEqual(set(mapped), {test for test in existing if test.endswith("_cases_pass")})

    def test_cases_of_one_module_share_a_test_on_each_database(self):
        arguments, names = cases.translate(["-j2", WAIT, TOKEN, "tests.cli"])
        self.assertEqual(arguments, ["-j2", "tests.cli", *sorted(cases.tests_that_run(WAIT))])
        self.assertEqual(names, [WAIT, TOKEN])

    def test_requested_cases_narrow_only_their_own_module(self):
        self.enterContext(mock.patch.dict(os.environ, {cases.VARIABLE: f"{WAIT} {TOKEN}"}))
        self.assertEqual(cases.requested("locks"), [WAIT, TOKEN])
        self.assertEqual(cases.requested("jobs"), [f"{cases.PREFIX}jobs"])
