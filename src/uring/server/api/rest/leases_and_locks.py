"""The REST routes for leases, and for listing and breaking locks."""

from attrs import define
from twisted.web.http import Request

from uring.request_handlers import kv
from uring.request_handlers.lock_admin import BreakLock, ListLeases, ListLocks
from uring.server.api.rest.base_routes import Routes, body
from uring.server.api.rest.parameters import parse_id, parse_query


@define(eq=False, slots=False)
class LeaseAndLockRoutes(Routes):
    app = Routes.app

    @app.route("/lease", methods=["POST"])
    async def grant(self, request: Request) -> bytes:
        wanted = body(request, kv.GrantBody)
        return await self.run(request, kv.Grant(wanted.ttl, wanted.id), 201)

    @app.route("/lease", methods=["GET"])
    async def leases(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, ListLeases, strict=True))

    @app.route("/lease/<lease>", methods=["GET"])
    async def lease(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.Lease(parse_id(lease)))

    @app.route("/lease/<lease>", methods=["POST"])
    async def keep_alive(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.KeepAlive(parse_id(lease)))

    @app.route("/lease/<lease>", methods=["DELETE"])
    async def revoke(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.Revoke(parse_id(lease)))

    @app.route("/locks", methods=["GET"])
    async def locks(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, ListLocks, strict=True))

    @app.route("/locks/break", methods=["POST"])
    async def break_lock(self, request: Request) -> bytes:
        return await self.run(request, body(request, BreakLock))
