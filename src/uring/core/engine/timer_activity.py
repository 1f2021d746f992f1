"""A node's statistics for each timer set: totals since startup, and a chart of the last hour.

The chart is divided into *steps* of STEP_SECONDS each.
"""

from array import array
from itertools import pairwise
from typing import Any, NamedTuple

from attrs import define, field

from uring.core.engine.histogram import Histogram

STEP_SECONDS = 10
KEPT_SECONDS = 3600
CHARTED_SETS_MAX = 1000
"""The maximum number of timer sets that are tracked.  Each uses up to 23 KiB of memory."""
DELAYS = (0.01, 0.1, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0)


class _Step(NamedTuple):
    """The cumulative totals at the end of one step of the chart."""

    time: float
    succeeded: float = 0
    failed: float = 0
    started: float = 0
    delays: float = 0
    longest_delay: float = 0
    """The longest delay between a timer's due time and its start, within this step.  Unlike the
    fields above, this value is not cumulative."""
    backlog: float = -1
    """The number of due timers that had not started, or -1 if they were not counted."""


_WIDTH = len(_Step._fields)


@define(eq=False)
class TimerActivity:
    succeeded: int = 0
    failed: int = 0
    delays: Histogram = field(factory=lambda: Histogram(DELAYS))
    """The delays in seconds between each attempt's due time and its start."""
    longest_delay: float = 0.0
    """The longest delay in the current step, in seconds."""
    backlog: int | None = None
    """The number of due timers that had not started when they were last counted."""
    _steps: array[float] = field(factory=lambda: array("d"), init=False)
    """The chart's data points.  The fields of each _Step are stored consecutively in one flat
    array, which uses far less memory than a list of objects."""

    @property
    def is_idle(self) -> bool:
        """Whether the chart is empty: no timer attempt started or finished in its period."""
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
        """Record how many due timers had not started at the end of the chart's last step."""
        self.backlog = count
        if self._steps:
            self._steps[-1] = count

    def chart(self, began: float, now: float) -> dict[str, Any]:
        """Return the chart as JSON-serializable data, including the current, unfinished step.

        ``began`` is the time at which the current step started.
        """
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
    """The Unix time at which the charts' current step started, or None before the first step."""

    def add(self, name: bytes) -> TimerActivity | None:
        """Return a timer set's statistics, creating them if needed.

        Return None if the set is new and CHARTED_SETS_MAX sets are already tracked.
        """
        if name not in self.sets and len(self.sets) < CHARTED_SETS_MAX:
            self.sets[name] = TimerActivity()
        return self.sets.get(name)
