"""Reports calls of the storage that keep running after their task has given up on them.

Such a vnode cannot be retried until the call returns, so no further failure would reveal it.
"""

from __future__ import annotations

import math
from collections.abc import Mapping

from uring.client.problems import ProblemGroup

HANGING_SECONDS = 6.0
"""How long a call may outlast its task before it is reported."""


class HangingCalls:
    def __init__(self, problems: ProblemGroup) -> None:
        self._problems = problems
        self._report_at: dict[int, float] = {}

    def review(self, calls: Mapping[int, str], now: float) -> float:
        """Note the method that still runs for each vnode.  Return when the next report is due."""
        for number in self._report_at.keys() - calls.keys():
            del self._report_at[number]
            self._problems.resolve(number)
        for number, method in calls.items():
            if self._report_at.setdefault(number, now + HANGING_SECONDS) <= now:
                self._report_at[number] = math.inf
                text = f"vnode {number}: {method} has not returned"
                self._problems.report(number, text)
        return min(self._report_at.values(), default=math.inf)

    def clear(self) -> None:
        for number in self._report_at:
            self._problems.resolve(number)
        self._report_at.clear()
