"""Requests that show schedules and their history, or pause, resume and trigger a schedule."""

import time
from typing import Any, Literal

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.jobs.job_actions import update_schedule
from uring.core.recipes.jobs.schedules.history import history_keys
from uring.core.recipes.jobs.schedules.keys import LIVE, STATE
from uring.core.recipes.jobs.schedules.state import State, unknown_schedule
from uring.core.recipes.jobs.schedules.views import view_all, view_history
from uring.request_handlers.arguments import ChangingTask, Outcome, ReadingTask
from uring.request_handlers.named_sets import read_keys
from uring.request_handlers.timers.store import EngineStore

_PREFIX = CLIENT + LIVE.encode()


async def read_schedules(engine: Engine, is_stale: bool) -> list[dict[str, Any]]:
    start = _PREFIX
    items: list[KeyValue] = []
    while True:
        (page,) = await read(engine, Range(start, after(_PREFIX)), stale=is_stale)
        items += page.items
        if not page.more:
            break
        start = items[-1].name + b"\0"
    pairs = ((item.key, item.value) for item in items)
    now = time.time()
    return await compute(engine, lambda: view_all(pairs, now), bool(items))


class GetSchedules(ReadingTask, frozen=True):
    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        return 200, await read_schedules(engine, is_stale), None


class GetHistory(ReadingTask, frozen=True):
    name: str

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys = (STATE + self.name, *history_keys(self.name))
        state, *slots = await read_keys(engine, keys, is_stale)
        if state is None:
            raise unknown_schedule(self.name)
        values = [None if each is None else each.value for each in slots]
        return 200, view_history(State.decode(state.value), values), None


class SteerSchedule(ChangingTask, frozen=True):
    name: str
    action: Literal["pause", "resume", "trigger"]

    def _change(self, state: State) -> State:
        now = int(time.time() * 1000)
        match self.action:
            case "pause":
                return state.pause()
            case "resume":
                return state.resume(now)
            case "trigger":
                return state.trigger(now)

    async def run(self, engine: Engine) -> Outcome:
        key = CLIENT + (STATE + self.name).encode()
        engine.require(Permission("write", ((key, b""),)))
        await update_schedule(EngineStore(engine), self.name, self._change)
        return await self.retried(engine)

    async def retried(self, engine: Engine) -> Outcome:
        return 200, {"name": self.name}, None
