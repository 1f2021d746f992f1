"""The routes of partitions: their state, and the actions of operators."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Annotated

from attrs import define
from msgspec import Meta
from twisted.web.http import Request

from uring.api.rest.parameters import ReadParameters, parse_query, text_after
from uring.api.rest.routes import Routes, body
from uring.api.schema.arguments import Arguments
from uring.api.schema.partitions import GetAllPartitions, GetPartitions, Steer
from uring.keyspace.commands import Txn
from uring.partitions import actions
from uring.partitions.model import COUNT_MAX, Partitions


class WorkerBody(Arguments, frozen=True):
    worker: str


class PartitionsBody(Arguments, frozen=True):
    partitions: Annotated[list[int], Meta(min_length=1, max_length=COUNT_MAX)]


def _name_in(request: Request) -> str:
    """Return the name in the path.  The one that a handler gets may still be escaped."""
    return text_after(request.path.split(b"/")[2], b"")


def _is_stale(request: Request) -> bool:
    return parse_query(request.uri, ReadParameters).is_stale()


@define(eq=False, slots=False)
class PartitionRoutes(Routes):
    app = Routes.app

    @app.route("/partitions", methods=["GET"])
    async def all_partitions(self, request: Request) -> bytes:
        return await self.run(request, GetAllPartitions(_is_stale(request)))

    @app.route("/partitions/<name>", methods=["GET"])
    async def partitions(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetPartitions(_name_in(request), _is_stale(request)))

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
        return await self.run(request, Steer(_name_in(request), action))
