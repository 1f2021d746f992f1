"""Backs off from work that fails, and reports it."""

from __future__ import annotations

import math
from collections.abc import Hashable, Mapping

from attrs import define

from uring.client.problems import ProblemGroup
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Runtime

BACKOFF_SECONDS = 0.1
BACKOFF_SECONDS_MAX = 5.0
FAILURES_REPORTED = 2
"""The number of consecutive failures that make a problem.  One is normal when a process dies."""
_PATIENCE_FACTOR_MAX = 64


@define
class _Failures:
    count: int = 0
    retry_at: float = 0.0


class Retries:
    """Counts the consecutive failures of each piece of work, such as the handoff of a vnode."""

    def __init__(self, runtime: Runtime, problems: ProblemGroup) -> None:
        self._runtime = runtime
        self._problems = problems
        self._failures: dict[Hashable, _Failures] = {}

    def has_failed(self, work: Hashable) -> bool:
        return work in self._failures

    def failed(self) -> list[Hashable]:
        return list(self._failures)

    def is_due(self, work: Hashable) -> bool:
        failures = self._failures.get(work)
        return failures is None or failures.retry_at <= self._runtime.seconds()

    def patience(self, work: Hashable, seconds: float) -> float:
        """Double ``seconds`` for each failure, so that slow work succeeds in the end."""
        failures = self._failures.get(work, _Failures())
        return backoff_delay(failures.count, seconds, _PATIENCE_FACTOR_MAX * seconds)

    def next_retry(self, after: float) -> float:
        """Return the time of the first retry that becomes due after the time ``after``."""
        times = (each.retry_at for each in self._failures.values() if each.retry_at > after)
        return min(times, default=math.inf)

    def fail(self, work: Hashable, text: str, is_certain: bool = False, pause: float = 0.0) -> None:
        """Note a failure.  ``pause`` is added to the usual delay."""
        if not self._note_failure(work, text, is_certain, pause):
            self._log_retry(text)

    def fail_together(self, texts: Mapping[Hashable, str]) -> None:
        """Note failures that have one cause, and log it only once."""
        unreported = [text for work, text in texts.items() if not self._note_failure(work, text)]
        if unreported:
            others = len(unreported) - 1
            self._log_retry(unreported[0] + (f" (and {others} more)" if others else ""))

    def _note_failure(
        self, work: Hashable, text: str, is_certain: bool = False, pause: float = 0.0
    ) -> bool:
        """Return whether it was reported as a problem."""
        failures = self._failures.setdefault(work, _Failures())
        delay = pause + backoff_delay(failures.count, BACKOFF_SECONDS, BACKOFF_SECONDS_MAX)
        failures.count += 1
        failures.retry_at = self._runtime.seconds() + delay
        if is_certain or failures.count >= FAILURES_REPORTED:
            self._problems.report(work, text)
            return True
        return False

    def _log_retry(self, text: str) -> None:
        self._runtime.log.info("a ring's worker will retry: {text}", text=text)

    def forget(self, work: Hashable) -> None:
        if self._failures.pop(work, None) is not None:
            self._problems.resolve(work)

    def clear(self) -> None:
        for work in list(self._failures):
            self.forget(work)
