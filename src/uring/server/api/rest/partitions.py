"""The REST routes for inspecting partitions and for operator actions on them."""

from typing import Any

from attrs import define
from twisted.web.http import Request

from uring.request_handlers.arguments import Arguments
from uring.request_handlers.partitions import GetAllPartitions, GetPartitions, Numbers, Steer
from uring.server.api.rest.base_routes import Routes, body
from uring.server.api.rest.parameters import name_in


class WorkerBody(Arguments, frozen=True):
    worker: str


class PartitionsBody(Arguments, frozen=True):
    partitions: Numbers


@define(eq=False, slots=False)
class PartitionRoutes(Routes):
    app = Routes.app

    @app.route("/partitions", methods=["GET"])
    async def all_partitions(self, request: Request) -> bytes:
        return await self.run(request, GetAllPartitions())

    @app.route("/partitions/<name>", methods=["GET"])
    async def partitions(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetPartitions(name_in(request)))

    @app.route("/partitions/<name>/drain", methods=["POST"], defaults={"action": "drain"})
    @app.route("/partitions/<name>/undrain", methods=["POST"], defaults={"action": "undrain"})
    @app.route("/partitions/<name>/end-wait", methods=["POST"], defaults={"action": "end-wait"})
    async def steer_worker(self, request: Request, name: str, action: Any) -> bytes:
        worker = body(request, WorkerBody).worker
        return await self.run(request, Steer(name_in(request), action, worker))

    @app.route("/partitions/<name>/pause", methods=["POST"], defaults={"action": "pause"})
    @app.route("/partitions/<name>/resume", methods=["POST"], defaults={"action": "resume"})
    async def steer_partitions(self, request: Request, name: str, action: Any) -> bytes:
        parts = body(request, PartitionsBody).partitions
        return await self.run(request, Steer(name_in(request), action, partitions=parts))
