"""Decides when a handoff waits for a vnode's open blocks, and for how long.

New blocks wait during a *drain*.  The first one is therefore brief.  If it fails, the vnode reopens
until the blocks that were in the way have ended, so a long block delays no request.  Each further
drain waits twice as long, so that steady traffic cannot keep a vnode from moving.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Protocol

from attrs import define

from uring.client.named_rings.serving.gates import Gates
from uring.client.problems import ProblemGroup
from uring.utils.backoff import backoff_delay

FIRST_SECONDS = 0.1
SECOND_SECONDS = 2.0
SECONDS_MAX = 64.0
POLL_SECONDS = 0.1
"""How often blocks in the way are looked at.  A notification would slow down every block's end."""
REPORTED_SECONDS = 6.0


class DrainPolicy(Protocol):
    """Decides when a handoff drains a vnode, and for how long."""

    def goes_alone(self, number: int) -> bool:
        """Return whether the vnode would keep the others of a batch closed for too long."""

    def is_postponed(self, number: int) -> bool:
        """Return whether a drain would do harm now, or would fail again."""

    def patience(self, number: int) -> float:
        """Return how long the vnode's drain may take."""

    def draining(self, numbers: Sequence[int]) -> AbstractContextManager[None]:
        """Return a context manager that surrounds a drain.  It may reopen a gate to end that."""

    def forget(self, number: int) -> None: ...

    def clear(self) -> None: ...

    def review(self, now: float) -> float:
        """Report the vnodes that blocks have held up for long.  Return when to look again."""


@define
class _Failure:
    since: float
    blocks: frozenset[object] = frozenset()
    """The blocks that were open when the last drain failed."""
    count: int = 0


class Drains:
    """The :class:`DrainPolicy` for ``serving`` blocks, which end by themselves."""

    def __init__(self, gates: Gates, problems: ProblemGroup, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._gates = gates
        self._problems = problems
        self._failures: dict[int, _Failure] = {}

    def goes_alone(self, number: int) -> bool:
        return number in self._failures

    def is_postponed(self, number: int) -> bool:
        failure = self._failures.get(number)
        return failure is not None and not failure.blocks.isdisjoint(self._gates.blocks(number))

    def patience(self, number: int) -> float:
        failure = self._failures.get(number)
        if failure is None:
            return FIRST_SECONDS
        return backoff_delay(failure.count - 1, SECOND_SECONDS, SECONDS_MAX)

    @contextmanager
    def draining(self, numbers: Sequence[int]) -> Iterator[None]:
        yield
        for number in filter(self._gates.is_draining, numbers):
            self._fail(number)

    def _fail(self, number: int) -> None:
        failure = self._failures.setdefault(number, _Failure(self._seconds()))
        failure.count += 1
        failure.blocks = self._gates.blocks(number)

    def forget(self, number: int) -> None:
        if self._failures.pop(number, None) is not None:
            self._problems.resolve(number)

    def clear(self) -> None:
        for number in list(self._failures):
            self.forget(number)

    def review(self, now: float) -> float:
        for number, failure in self._failures.items():
            if now >= failure.since + REPORTED_SECONDS:
                failure.since = math.inf
                text = f"vnode {number} cannot be sent: a request or a serving block is still open"
                self._problems.report(number, text)
        return now + POLL_SECONDS if self._failures else math.inf
