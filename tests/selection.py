"""The division of the tests into quick and slow ones.

``bin/test`` runs the quick tests, ``bin/test --slow`` the slow ones, and ``bin/test --all`` both.
A test is slow if it or its class has the decorator :func:`slow`, or if ``slow.txt`` lists it.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest import TestSuite

from twisted.trial.runner import ErrorHolder, TestLoader

SLOW_LIST = Path(__file__).with_name("slow.txt")


def slow(test):
    """Mark a test, or a class of tests, as slow."""
    test.slow = True
    return test


def listed_names() -> set[str]:
    """Return the packages, modules, classes and tests in ``slow.txt``."""
    lines = (line.partition("#")[0].strip() for line in SLOW_LIST.read_text().splitlines())
    return set(filter(None, lines))


def enclosing_names(name: str) -> set[str]:
    """Return a test's name, and the names of its class, module and packages."""
    parts = name.split(".")
    return {".".join(parts[:end]) for end in range(1, len(parts) + 1)}


def is_slow(test, listed: set[str]) -> bool:
    if isinstance(test, ErrorHolder):
        return False  # every run of bin/test reports a module that cannot be imported
    method = getattr(test, test.id().rpartition(".")[2])
    marked = any(getattr(each, "slow", False) is True for each in (method, test))
    return marked or not listed.isdisjoint(enclosing_names(test.id()))


def all_tests(package: str = "tests") -> Iterator:
    return _flatten(TestLoader().loadByName(package, recurse=True))


def _flatten(suite) -> Iterator:
    for each in suite:
        if isinstance(each, TestSuite):
            yield from _flatten(each)
        else:
            yield each
