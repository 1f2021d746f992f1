"""The keys in which client processes publish their problems for ``uring doctor``.

A process's key, ``problems/LEASE``, exists only while some of its work is stuck.
"""

from __future__ import annotations

from uring.core.recipes.stored_json import Stored

PREFIX = "problems/"
PROBLEMS_MAX = 20
"""The maximum number of problems in one key."""
PROCESSES_MAX = 200
"""The maximum number of client processes whose problem reports are read."""
TEXT_LENGTH = 500


class Report(Stored, frozen=True):
    """One problem.  ``subject`` followed by ``text`` forms a sentence."""

    subject: str
    text: str


class ProcessProblems(Stored, frozen=True):
    """The problems of one process, stored in ``problems/LEASE``."""

    process: str
    reports: tuple[Report, ...] = ()
