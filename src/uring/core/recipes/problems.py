"""The keys in which processes publish their problems for ``uring doctor``.

A process has the key ``problems/LEASE`` only while some of its work makes no progress.
"""

from __future__ import annotations

from uring.core.recipes.stored_json import Stored

PREFIX = "problems/"
PROBLEMS_MAX = 20
"""The maximum number of problems in one key."""
TEXT_LENGTH = 500


class Report(Stored, frozen=True):
    """One problem.  The subject and the text form a sentence."""

    subject: str
    text: str


class ProcessProblems(Stored, frozen=True):
    """The value of a process's key."""

    process: str
    reports: tuple[Report, ...] = ()
