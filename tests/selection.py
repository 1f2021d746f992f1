"""The division of the tests into quick and slow ones.

``bin/test`` runs the quick tests, ``bin/test --slow`` the slow ones, and ``bin/test --all`` both.
A test is slow if it or its class has the decorator :func:`slow`.  Any other property test is in
both parts: it tries a few examples among the quick tests, and all of them among the slow ones.
"""

from collections.abc import Iterator
from unittest import TestSuite

from twisted.trial.runner import ErrorHolder, TestLoader

FEW_EXAMPLES_VARIABLE = "TEST_FEW_EXAMPLES"
"""Tells trial's workers that they run the quick tests."""


def slow(test):
    """Mark a test, or a class of tests, as slow."""
    test.slow = True
    return test


def property_test(test):
    """Mark a test that calls Hypothesis in its body.  A method with ``@given`` needs no mark."""
    test.is_hypothesis_test = True
    return test


def real_starts(test):
    """Mark a test, or a class of tests, whose processes must not be forked."""
    test.real_starts = True
    return test


def needs_real_starts(test) -> bool:
    return _has_mark(test, "real_starts")


def is_slow(test) -> bool:
    return _has_mark(test, "slow")


def belongs_to(part: str, test) -> bool:
    if part == "quick":
        return not is_slow(test)
    return part == "all" or is_slow(test) or _has_mark(test, "is_hypothesis_test")


def _has_mark(test, mark: str) -> bool:
    if isinstance(test, ErrorHolder):
        return False  # every run of bin/test reports a module that cannot be imported
    method = getattr(test, test.id().rpartition(".")[2])
    return any(getattr(each, mark, False) is True for each in (method, test))


def all_tests(package: str = "tests") -> Iterator:
    return _flatten(TestLoader().loadByName(package, recurse=True))


def _flatten(suite) -> Iterator:
    for each in suite:
        if isinstance(each, TestSuite):
            yield from _flatten(each)
        else:
            yield each
