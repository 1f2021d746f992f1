"""The division of the tests into quick and slow ones.

``bin/test`` runs the quick tests, ``bin/test --slow`` the slow ones, and ``bin/test --all`` both.
A test is slow if it or its class has the decorator :func:`slow`.
"""

from __future__ import annotations

from collections.abc import Iterator
from unittest import TestSuite

from twisted.trial.runner import ErrorHolder, TestLoader


def slow(test):
    """Mark a test, or a class of tests, as slow."""
    test.slow = True
    return test


def is_slow(test) -> bool:
    if isinstance(test, ErrorHolder):
        return False  # every run of bin/test reports a module that cannot be imported
    method = getattr(test, test.id().rpartition(".")[2])
    return any(getattr(each, "slow", False) is True for each in (method, test))


def all_tests(package: str = "tests") -> Iterator:
    return _flatten(TestLoader().loadByName(package, recurse=True))


def _flatten(suite) -> Iterator:
    for each in suite:
        if isinstance(each, TestSuite):
            yield from _flatten(each)
        else:
            yield each
