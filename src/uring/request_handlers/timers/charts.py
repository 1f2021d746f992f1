"""Activity charts for timer sets: the request that reads one, and the loop that updates them."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.engine.timer_activity import CHARTED_SETS_MAX, STEP_SECONDS, TimerActivity
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes.jobs.timers import PREFIX, SET_NAME_BYTES_MAX, TimerKeys
from uring.errors import NotFound, UringError
from uring.request_handlers.arguments import Outcome, ReadingTask
from uring.request_handlers.named_sets import count_range, set_names
from uring.request_handlers.pacing import Pace
from uring.request_handlers.timers.counts import GetTimers

TICK_SECONDS = 1.0
COUNTING_SHARE = 0.02
"""The maximum fraction of the node's time to spend counting due timers for the charts.

If counting takes longer, some of the charts' data points are not counted.
"""
_log = Logger(namespace="uring.timers")


class GetTimerChart(ReadingTask, frozen=True):
    name: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        # Read one of the set's keys, only to check that the client may see the set.  The chart
        # itself is held in memory, so reading it involves no permission check.
        await read(engine, prefix_range(TimerKeys(self.name).prefix, limit=1), stale=is_stale)
        activities = engine.measures.timers
        if engine.is_remote:
            raise NotFound("only uring's own nodes keep charts of timers; a gateway does not")
        activity = activities.sets.get(self.name.encode())
        if activity is None:
            await GetTimers(self.name).run(engine, is_stale)  # Raises NotFound for an unknown set.
            if len(activities.sets) >= CHARTED_SETS_MAX:
                raise NotFound(f"this node keeps charts for only {CHARTED_SETS_MAX} sets")
            activity = TimerActivity()
        now = time.time()
        return 200, {"name": self.name, **activity.chart(activities.step_began or now, now)}, None


@define(eq=False)
class ChartSteps:
    """Advances all charts by one data point (a *step*) at each multiple of ``STEP_SECONDS``.

    Each step also counts every set's backlog (its due timers) by reading this node's timer indexes.
    Observing writes would not be enough, because a timer becomes due without any write.
    """

    _engine: Engine
    _clock: Any
    _now: Callable[[], float] = time.time
    _is_counting: bool = field(default=False, init=False)
    _counting: Deferred[None] | None = field(default=None, init=False)
    _rest: float = field(default=0.0, init=False)
    """The remaining delay, in seconds, before backlogs may be counted again."""

    def __attrs_post_init__(self) -> None:
        self._engine.measures.timers.step_began = self._now()

    def tick(self) -> None:
        activities = self._engine.measures.timers
        began = activities.step_began or 0
        now = self._now()
        if now // STEP_SECONDS == began // STEP_SECONDS:
            return
        for activity in activities.sets.values():
            activity.end_step(began, now)
        activities.step_began = now
        self._rest -= STEP_SECONDS
        if self._rest <= 0 and not self._is_counting and self._engine.is_current():
            self._counting = Deferred.fromCoroutine(self._count(now))
            self._counting.addErrback(lambda it: _log.failure("cannot count backlogs", it))

    def stop(self) -> None:
        if self._counting is not None:
            self._counting.cancel()

    async def _count(self, now: float) -> None:
        self._is_counting = True
        began = time.monotonic()
        try:
            # Ignore errors, because the backlogs are counted again for a later data point.
            with suppress(UringError, CancelledError):
                names, _ = await set_names(self._engine, PREFIX, is_stale=True)
                names = [name for name in names if len(name.encode()) <= SET_NAME_BYTES_MAX]
                self._forget_others({name.encode() for name in names})
                pace = Pace(self._clock)
                for name in self._charted(names):
                    await pace.step()
                    await self._count_set(name, int(now // STEP_SECONDS) * STEP_SECONDS * 1000)
        finally:
            self._is_counting = False
            self._rest = (time.monotonic() - began) / COUNTING_SHARE

    def _forget_others(self, existing: set[bytes]) -> None:
        """Drop the charts of timer sets that are not in ``existing``.

        A chart that still shows activity is kept, unless the maximum number of charts is reached.
        """
        sets = self._engine.measures.timers.sets
        is_full = len(sets) >= CHARTED_SETS_MAX
        for name in sets.keys() - existing:
            if is_full or sets[name].is_idle:
                del sets[name]
            else:
                sets[name].set_backlog(0)

    def _charted(self, names: list[str]) -> list[str]:
        """Choose the sets that have a chart.

        If there are too many sets, idle ones must leave room for those that start to run timers.
        """
        if len(names) <= CHARTED_SETS_MAX:
            return names
        sets = self._engine.measures.timers.sets
        if len(sets) >= CHARTED_SETS_MAX:
            for idle in [name for name, it in sets.items() if it.is_idle and not it.backlog]:
                del sets[idle]
        kept = [name for name in names if name.encode() in sets]
        others = [name for name in names if name.encode() not in sets]
        return kept + others[: max(0, CHARTED_SETS_MAX // 2 - len(kept))]

    async def _count_set(self, name: str, before: int) -> None:
        """Count the set's timers that were due before ``before`` (in milliseconds).

        Timers that have a concurrency key are indexed by time period, not by exact due time.
        ``before`` must therefore be the start of a period, so that one range query can count them.
        """
        activity = self._engine.measures.timers.add(name.encode())
        if activity is None:
            return
        keys = TimerKeys(name)
        bounds = (
            (keys.due, keys.due_before(before)),
            (keys.keyed.by_time, keys.keyed.period_of(before)),
        )
        ranges = [count_range(start, end) for start, end in bounds]
        counts = await read(self._engine, *ranges, stale=True)
        activity.set_backlog(sum(each.count for each in counts))
