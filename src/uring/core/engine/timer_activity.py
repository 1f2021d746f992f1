"""A node's statistics for each set of timers: totals since its start, and the last hour."""

from __future__ import annotations

from array import array
from itertools import pairwise
from typing import Any, NamedTuple

from attrs import define, field

from uring.core.engine.histogram import Histogram

STEP_SECONDS = 10
KEPT_SECONDS = 3600
CHARTED_SETS_MAX = 1000
"""Each takes up to 23 KiB."""
DELAYS = (0.01, 0.1, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)


class _Step(NamedTuple):
    """The totals at the end of a step."""

    time: float
    succeeded: float = 0
    failed: float = 0
    started: float = 0
    delays: float = 0
    longest_delay: float = 0
    """Of this step alone."""
    backlog: float = -1
    """Negative if it was not counted."""


_WIDTH = len(_Step._fields)


@define(eq=False)
class TimerActivity:
    succeeded: int = 0
    failed: int = 0
    delays: Histogram = field(factory=lambda: Histogram(DELAYS))
    """The seconds from the due time of each attempt to its start."""
    longest_delay: float = 0.0
    """Since the last step has ended."""
    backlog: int | None = None
    """The number of due timers that had not started at the last count."""
    _steps: array[float] = field(factory=lambda: array("d"), init=False)
    """The fields of all steps in a row, which takes a fraction of the memory of objects."""

    @property
    def is_idle(self) -> bool:
        """Whether no attempt has started or ended in the steps that are kept, or since."""
        first = _Step(*self._steps[:_WIDTH]) if self._steps else _Step(0)
        now = self._totals(0)
        return now.started + now.succeeded + now.failed == (
            first.started + first.succeeded + first.failed
        )

    def end_step(self, began: float, now: float) -> None:
        steps = self._steps
        if not steps:
            steps.extend(_Step(began))
        steps.extend(self._totals(now))
        del steps[: -_WIDTH * (KEPT_SECONDS // STEP_SECONDS + 1)]
        self.longest_delay = 0.0

    def set_backlog(self, count: int) -> None:
        """Record the backlog at the end of the last step."""
        self.backlog = count
        if self._steps:
            self._steps[-1] = count

    def chart(self, began: float, now: float) -> dict[str, Any]:
        """Return the steps, JSON-ready.  The last one has begun at ``began``, and is not over."""
        rows = range(0, len(self._steps), _WIDTH)
        steps = [_Step(*self._steps[row : row + _WIDTH]) for row in rows] or [_Step(began)]
        steps.append(self._totals(now))
        pairs = pairwise(steps)
        points = [_point(*pair) for pair in pairs if pair[1].time > now - KEPT_SECONDS]
        return {"now": round(now, 3), "points": points}

    def _totals(self, now: float) -> _Step:
        started = sum(self.delays.counts)
        delays = self.delays.total
        return _Step(now, self.succeeded, self.failed, started, delays, self.longest_delay)


def _point(before: _Step, step: _Step) -> dict[str, Any]:
    started = int(step.started - before.started)
    return {
        "time": round(step.time, 3),
        "seconds": round(max(0, step.time - before.time), 3),
        "started": started,
        "succeeded": int(step.succeeded - before.succeeded),
        "failed": int(step.failed - before.failed),
        "backlog": None if step.backlog < 0 else int(step.backlog),
        "delay": round((step.delays - before.delays) / started, 3) if started else None,
        "longest_delay": round(step.longest_delay, 3) if started else None,
    }


@define(eq=False)
class TimerActivities:
    sets: dict[bytes, TimerActivity] = field(factory=dict)
    step_began: float | None = None
    """In seconds since 1970; None until the first step begins."""

    def add(self, name: bytes) -> TimerActivity | None:
        """Return the activity of a set, or None if there is no room for another one."""
        if name not in self.sets and len(self.sets) < CHARTED_SETS_MAX:
            self.sets[name] = TimerActivity()
        return self.sets.get(name)
