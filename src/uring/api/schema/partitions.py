"""The tasks of partitions: their state, and the actions of operators."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from uring.api.schema.arguments import ChangingTask, Outcome, Task
from uring.auth.permissions import Permission
from uring.engine.interface import Engine
from uring.engine.requests import read, write
from uring.errors import Conflict, NotFound
from uring.keyspace.commands import Range, Txn
from uring.keyspace.keys import after
from uring.partitions import leadership, views
from uring.partitions.model import PREFIX, Partitions, load, partitions_range

ATTEMPTS = 10
"""How often an action is tried if its keys change meanwhile."""


class GetAllPartitions(Task, frozen=True):
    is_stale: bool = False

    async def run(self, engine: Engine) -> Outcome:
        (keys,) = await read(engine, Range(PREFIX, after(PREFIX)), stale=self.is_stale)
        view = partial(views.view_all, keys.items, time.time(), await _old_keeper(engine))
        return 200, await engine.compute(view), None


class GetPartitions(Task, frozen=True):
    name: str
    is_stale: bool = False

    async def run(self, engine: Engine) -> Outcome:
        return 200, await _view(engine, await _load(engine, self.name, self.is_stale)), None


class Steer(ChangingTask, frozen=True):
    """Commit an action, and return the partitions as they are then."""

    name: str
    action: Callable[[Partitions], Txn]

    async def run(self, engine: Engine) -> Outcome:
        keys = partitions_range(self.name)
        # Without this, a token that may only read would succeed if nothing has to change.
        engine.require(Permission("write", ((keys.key, keys.end),)))
        for _ in range(ATTEMPTS):
            found = await _load(engine, self.name)
            txn = self.action(found)
            if txn.then:
                (result,) = await write(engine, txn)
                if not result.succeeded:
                    continue
                found = await _load(engine, self.name)
            return 200, await _view(engine, found), None
        raise Conflict(f"the partitions {self.name!r} change all the time; try again")


async def _load(engine: Engine, name: str, is_stale: bool = False) -> Partitions:
    (keys,) = await read(engine, partitions_range(name), stale=is_stale)
    found = await engine.compute(lambda: load(name, keys.items))
    if not found.count:
        raise NotFound(f"there are no partitions {name!r}; the first worker creates them")
    return found


async def _view(engine: Engine, found: Partitions) -> dict[str, Any]:
    return await engine.compute(partial(views.view, found, time.time(), await _old_keeper(engine)))


async def _old_keeper(engine: Engine) -> str | None:
    (keys,) = await read(engine, Range(leadership.KEY), stale=True)
    return leadership.old_keeper(keys.items[0].value) if keys.items else None
