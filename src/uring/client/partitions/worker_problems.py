"""The ways in which a worker of partitions or assignments can fail to make progress."""

from __future__ import annotations

from collections.abc import Hashable
from typing import TYPE_CHECKING

from uring.client.problems import Problem
from uring.core.recipes.assignments import PARTITIONS_PREFIX

if TYPE_CHECKING:
    from uring.client.context import Context

GRACE_SECONDS = 3.0
"""How long a worker's requests may fail, as they do during a failover."""
FAILURES_REPORTED = 3
"""The number of failures in a row after which work is reported."""


class ProblemGroup:
    """One problem for any number of partitions or items.  It names the first of them."""

    def __init__(self, problem: Problem, text: str) -> None:
        self._problem = problem
        self._text = text
        self._details: dict[Hashable, str] = {}

    def report(self, member: Hashable, detail: str) -> None:
        self._details[member] = detail
        self._update()

    def resolve(self, member: Hashable) -> None:
        if self._details.pop(member, None) is not None:
            self._update()

    def _update(self) -> None:
        if not self._details:
            self._problem.resolve()
            return
        others = len(self._details) - 1
        more = f" (and {others} more)" if others else ""
        self._problem.report(f"{self._text}: {next(iter(self._details.values()))}{more}")


class WorkerProblems:
    """The problems of a worker of the partitions ``name``."""

    def __init__(self, context: Context, name: str) -> None:
        kind = "assignments" if name.startswith(PARTITIONS_PREFIX) else "partitions"
        subject = f"the worker for {kind} {name.removeprefix(PARTITIONS_PREFIX)!r}"
        self.joining = Problem(context, subject, GRACE_SECONDS)
        self.releasing = Problem(context, subject, GRACE_SECONDS)
        self.failing = ProblemGroup(Problem(context, subject), "keeps failing")
        self.stuck = ProblemGroup(Problem(context, subject), "has work that does not stop")
