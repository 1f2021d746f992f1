"""Makes ``trial uring`` say where the tests are.  Without a test, it would report success."""

from unittest import TestCase


class LocationTests(TestCase):
    def test_tests_are_in_the_checkout(self) -> None:
        self.fail(
            "The package uring contains no tests.  In a checkout, run bin/test or trial tests."
        )
