"""The task that lists the schedules."""

from __future__ import annotations

import time

from uring.api.schema.arguments import Outcome, ReadingTask
from uring.engine.interface import Engine
from uring.engine.requests import compute, read
from uring.keyspace.commands import Range
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT
from uring.recipes.schedules.keys import LIVE
from uring.recipes.schedules.views import view_all

_PREFIX = CLIENT + LIVE.encode()


class GetSchedules(ReadingTask, frozen=True):
    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        (keys,) = await read(engine, Range(_PREFIX, after(_PREFIX)), stale=is_stale)
        pairs, now = ((item.key, item.value) for item in keys.items), time.time()
        return 200, await compute(engine, lambda: view_all(pairs, now), bool(keys.items)), None
