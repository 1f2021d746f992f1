"""The request that sets a timer."""

import os
import time
from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from uring.core.engine.interface import Engine
from uring.core.engine.request_lock import in_turn
from uring.core.recipes.jobs.due_times import TIME_MAX
from uring.core.recipes.jobs.job_actions import FoundTimer
from uring.core.recipes.jobs.timer_arguments import (
    CONTROL_CHARACTER,
    ID_BYTES,
    check_set_name,
    check_timer_name,
    make_record,
    unprintable_set_name,
)
from uring.core.recipes.jobs.timer_changes import TimerChange
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys
from uring.errors import Overloaded
from uring.request_handlers.arguments import Arguments, ChangingTask, Outcome
from uring.request_handlers.kv import Comparison, Fence
from uring.request_handlers.timers.actions import writable
from uring.request_handlers.timers.store import EngineStore
from uring.request_handlers.timers.unknown_sets import unknown_set

ATTEMPTS = 2000
"""A follower loses nearly every round until the leader has served its own share of a burst."""

type Time = Annotated[datetime, Meta(tz=True)] | Annotated[float, Meta(ge=0, le=TIME_MAX // 1000)]
"""A time in RFC 3339, or in seconds since the Unix epoch."""


class NewTimer(Arguments, frozen=True):
    """The arguments of the Python client's ``Timers.set``."""

    timer: str
    after: float | None = None
    at: Time | None = None
    cron: str | None = None
    every: float | None = None
    zone: str = "UTC"
    missed: Literal["all", "last"] = "last"
    data: Any = None
    replace: bool | Literal["unless_waiting"] = True
    concurrency_key: str | None = None
    compare: Fence | UnsetType = UNSET
    """Without it, a request has the digest that nodes of 0.20.0 compute, where a retry may go."""

    def change(self, now: float) -> TimerChange:
        at = datetime.fromtimestamp(self.at, UTC) if isinstance(self.at, float) else self.at
        record = make_record(
            os.urandom(ID_BYTES).hex(),
            now,
            after=self.after,
            at=at,
            cron=self.cron,
            every=self.every,
            zone=self.zone,
            missed=self.missed,
            data=self.data,
            concurrency_key=self.concurrency_key,
        )
        return TimerChange(check_timer_name(self.timer), record, self.replace)


class SetTimer(ChangingTask, frozen=True):
    name: str
    new: NewTimer

    async def run(self, engine: Engine) -> Outcome:
        keys = writable(engine, check_set_name(self.name))
        change = self.new.change(time.time())
        if CONTROL_CHARACTER.search(self.name) and await unknown_set(engine, self.name):
            raise unprintable_set_name(self.name)
        fence = tuple(map(Comparison.request, self.new.compare or ()))
        # Each round of comparisons has only one winner, so a node lets one request compete.
        store = partial(_store_despite_conflicts, EngineStore(engine, fence=fence), keys, change)
        stored = await in_turn(engine.locks, keys.timer + change.name, store)
        return 200, {"name": change.name, "due": stored.due / 1000}, None

    async def retried(self, engine: Engine) -> Outcome:
        key = TimerKeys(self.name).timer + self.new.timer
        stored = Record.of((await EngineStore(engine).get([key])).get(key))
        return 200, {"name": self.new.timer, "due": stored and stored.due / 1000}, None


async def _store_despite_conflicts(
    store: EngineStore, keys: TimerKeys, change: TimerChange
) -> Record:
    for _ in range(ATTEMPTS):
        if (stored := await _store(store, keys, change)) is not None:
            return stored
    raise Overloaded(f"the timer {change.name!r} is changing too often; try again later")


async def _store(store: EngineStore, keys: TimerKeys, change: TimerChange) -> Record | None:
    """Return the timer's record after ``change``, or None if the timer has changed meanwhile."""
    own = keys.timer + change.name, keys.run + change.name
    found = await store.get(own)
    timer, claim = map(found.get, own)
    old = Record.of(timer)
    new = change.applied_to(old, ClaimInfo.of(claim))
    writes = change.writes(keys, FoundTimer(timer is not None, old, claim), new)
    expected = {key: found[key].revision if key in found else 0 for key in own}
    return new if not (writes or store.fence) or await store.commit(expected, writes) else None
