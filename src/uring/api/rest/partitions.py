"""The routes of partitions: their state, and the actions of operators."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

from attrs import define
from msgspec import Meta
from twisted.web.http import Request

from uring.api.rest.parameters import text_after
from uring.api.rest.routes import Routes, as_json, body
from uring.api.schema.arguments import Arguments
from uring.auth.permissions import Permission
from uring.engine.requests import read, write
from uring.errors import Conflict, NotFound
from uring.keyspace.commands import Range, RangeResult, Txn
from uring.keyspace.keys import after
from uring.partitions import actions, leadership, views
from uring.partitions.model import COUNT_MAX, PREFIX, Partitions, load, partitions_range

ATTEMPTS = 10
"""How often an action is tried if its keys change meanwhile."""


class WorkerBody(Arguments, frozen=True):
    worker: str


class PartitionsBody(Arguments, frozen=True):
    partitions: Annotated[list[int], Meta(min_length=1, max_length=COUNT_MAX)]


def _name_in(request: Request) -> str:
    """Return the name in the path.  The one that a handler gets may still be escaped."""
    return text_after(request.path.split(b"/")[2], b"")


@define(eq=False, slots=False)
class PartitionRoutes(Routes):
    app = Routes.app

    @app.route("/partitions", methods=["GET"])
    async def all_partitions(self, request: Request) -> bytes:
        keys = await self.query(request, Range(PREFIX, after(PREFIX)))
        view = partial(views.view_all, keys.items, time.time(), await self._old_keeper())
        return as_json(request, 200, await self.engine.compute(view))

    @app.route("/partitions/<name>", methods=["GET"])
    async def partitions(self, request: Request, name: str) -> bytes:
        name = _name_in(request)
        found = await self._load(name, await self.query(request, partitions_range(name)))
        return as_json(request, 200, await self._view(found))

    @app.route("/partitions/<name>/drain", methods=["POST"])
    async def drain_worker(self, request: Request, name: str) -> bytes:
        worker = body(request, WorkerBody).worker
        return await self._act(request, lambda found: actions.drain(found, worker))

    @app.route("/partitions/<name>/undrain", methods=["POST"])
    async def undrain_worker(self, request: Request, name: str) -> bytes:
        worker = body(request, WorkerBody).worker
        return await self._act(request, lambda it: actions.undrain(it, worker, time.time()))

    @app.route("/partitions/<name>/pause", methods=["POST"])
    async def pause_partitions(self, request: Request, name: str) -> bytes:
        parts = body(request, PartitionsBody).partitions
        return await self._act(request, lambda found: actions.pause(found, parts))

    @app.route("/partitions/<name>/resume", methods=["POST"])
    async def resume_partitions(self, request: Request, name: str) -> bytes:
        parts = body(request, PartitionsBody).partitions
        return await self._act(request, lambda it: actions.resume(it, parts, time.time()))

    @app.route("/partitions/<name>/end-wait", methods=["POST"])
    async def end_wait(self, request: Request, name: str) -> bytes:
        worker = body(request, WorkerBody).worker
        return await self._act(request, lambda found: actions.end_wait(found, worker))

    async def _act(self, request: Request, action: Callable[[Partitions], Txn]) -> bytes:
        """Commit an action, and respond with the partitions as they are then."""
        name = _name_in(request)
        keys = partitions_range(name)
        # Without this, a token that may only read would succeed if nothing has to change.
        self.engine.require(Permission("write", ((keys.key, keys.end),)))
        for _ in range(ATTEMPTS):
            found = await self._load(name, *await read(self.engine, keys))
            txn = action(found)
            if txn.then:
                (result,) = await write(self.engine, txn)
                if not result.succeeded:
                    continue
                found = await self._load(name, *await read(self.engine, keys))
            return as_json(request, 200, await self._view(found))
        raise Conflict(f"the partitions {name!r} change all the time; try again")

    async def _load(self, name: str, keys: RangeResult) -> Partitions:
        found = await self.engine.compute(lambda: load(name, keys.items))
        if not found.count:
            raise NotFound(f"there are no partitions {name!r}; the first worker creates them")
        return found

    async def _view(self, found: Partitions) -> dict[str, Any]:
        view = partial(views.view, found, time.time(), await self._old_keeper())
        return await self.engine.compute(view)

    async def _old_keeper(self) -> str | None:
        (keys,) = await read(self.engine, Range(leadership.KEY), stale=True)
        return leadership.old_keeper(keys.items[0].value) if keys.items else None
