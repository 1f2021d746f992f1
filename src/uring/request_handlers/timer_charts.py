"""Activity charts for timer sets: the request that reads one, and the loop that updates them."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.engine.timer_activity import CHARTED_SETS_MAX, STEP_SECONDS, TimerActivity
from uring.core.keyspace.commands import Range
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.timers import PREFIX, SET_NAME_BYTES_MAX, Keys
from uring.errors import NotFound, UringError
from uring.request_handlers.arguments import Outcome, ReadingTask
from uring.request_handlers.named_sets import prefix_range, set_names
from uring.request_handlers.timer_counts import GetTimers

TICK_SECONDS = 1.0
COUNTING_SHARE = 0.02
"""The maximum fraction of time to spend on counting the timers that are due.

If counting is slow, it is skipped for some of the charts' data points.
"""
_log = Logger(namespace="uring.timers")


class GetTimerChart(ReadingTask, frozen=True):
    name: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        # Charts are not stored in keys, so no key permission protects them.  Read one of the set's
        # keys to check that the client may see the set.
        await read(engine, prefix_range(Keys(self.name).prefix, limit=1), stale=is_stale)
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

    Each step also counts every set's backlog, that is, its timers that are due.  The backlog cannot
    be tracked by observing writes, because a timer becomes due without any write.  It is counted in
    this node's copy of the timer indexes instead.
    """

    _engine: Engine
    _now: Callable[[], float] = time.time
    _is_counting: bool = field(default=False, init=False)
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
            counting = Deferred.fromCoroutine(self._count(now))
            counting.addErrback(lambda failure: _log.failure("cannot count backlogs", failure))

    async def _count(self, now: float) -> None:
        self._is_counting = True
        began = time.monotonic()
        try:
            with suppress(UringError):  # The backlogs will be counted again for a later data point.
                names = await set_names(self._engine, PREFIX, is_stale=True)
                names = [name for name in names if len(name.encode()) <= SET_NAME_BYTES_MAX]
                self._forget_others({name.encode() for name in names})
                for name in names:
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

    async def _count_set(self, name: str, before: int) -> None:
        """Count the set's timers that were due before ``before`` (in milliseconds).

        The index of timers with a concurrency key groups them into fixed time periods.  ``before``
        must be the start of such a period, so that a single range query can count that index.
        """
        activity = self._engine.measures.timers.add(name.encode())
        if activity is None:
            return
        keys = Keys(name)
        bounds = (
            (keys.due, keys.due_before(before)),
            (keys.keyed.by_time, keys.keyed.period_of(before)),
        )
        ranges = [
            Range(CLIENT + start.encode(), CLIENT + end.encode(), count_only=True)
            for start, end in bounds
        ]
        counts = await read(self._engine, *ranges, stale=True)
        activity.set_backlog(sum(each.count for each in counts))
