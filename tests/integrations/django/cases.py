"""Maps the names of Django's cases to the tests in ``test_project.py`` that run them."""

import os
from pathlib import Path

from tests.integrations.django.manage import PROJECT

PREFIX = f"{PROJECT}.cases_"
VARIABLE = "DJANGO_CASES"
"""Passes the requested names to trial's workers.  Without it, all cases run."""

TOPICS = sorted(
    path.stem.removeprefix("cases_")
    for path in Path(__file__).with_name("project").glob("cases_*.py")
)
"""For example, ``locks`` stands for ``project/cases_locks.py``."""

SQLITE_ONLY = {"beat", "database_beat", "divergence", "rollback", "testing", "tracing"}


def topic_of(name: str) -> str:
    return name.removeprefix(PREFIX).partition(".")[0]


def tests_that_run(name: str) -> list[str]:
    """Return trial's names for the tests that run a module, class or method of the cases."""
    topic = topic_of(name)
    classes = ["SqliteTests"] if topic in SQLITE_ONLY else ["SqliteTests", "PostgresTests"]
    return [f"{__package__}.test_project.{each}.test_{topic}_cases_pass" for each in classes]


def translate(arguments: list[str]) -> tuple[list[str], list[str]]:
    """Return the arguments for trial, and the names of the cases that they replace."""
    names = [each for each in arguments if each.startswith(PREFIX)]
    others = [each for each in arguments if each not in names]
    tests = sorted({test for name in names for test in tests_that_run(name)})
    return others + tests, names


def requested(topic: str) -> list[str]:
    """Return the labels for Django's test runner: the requested cases, or the whole module."""
    names = os.environ.get(VARIABLE, "").split()
    return [name for name in names if topic_of(name) == topic] or [PREFIX + topic]
