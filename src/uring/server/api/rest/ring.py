"""The REST routes for the ring."""

from __future__ import annotations

from attrs import define
from twisted.web.http import Request
from werkzeug.exceptions import MethodNotAllowed

from uring.errors import NotFound
from uring.request_handlers import ring, ring_transfers
from uring.request_handlers.decode import convert
from uring.server.api.rest.base_routes import Routes, as_json, body, refuse
from uring.server.api.rest.parameters import parse_id, parse_query, text_after


@define(eq=False, slots=False)
class RingRoutes(Routes):
    app = Routes.app

    @app.route("/mring", methods=["GET"])
    async def ring_size(self, request: Request) -> bytes:
        _, size, _ = await self.outcome(request, ring.GetSize())
        if size is None:
            raise NotFound('the ring has no size yet; set it with POST /mring {"size": 64}')
        return as_json(request, 200, {"size": size})

    @app.route("/mring", methods=["POST"])
    async def set_ring_size(self, request: Request) -> bytes:
        status, size, error = await self.outcome(request, body(request, ring.SetSize))
        if error is not None:
            return refuse(request, error, size=size)
        return as_json(request, status, {"size": size})

    @app.route("/mring/node", methods=["GET"])
    async def ring_nodes(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, ring.GetNodes))

    @app.route("/mring/node", methods=["POST"])
    async def add_ring_node(self, request: Request) -> bytes:
        return await self.run(request, body(request, ring.AddNode))

    @app.route("/mring/node/", branch=True, methods=["DELETE"], strict_slashes=False)
    async def remove_ring_node(self, request: Request) -> bytes:
        if request.path == b"/mring/node":
            raise MethodNotAllowed(["GET", "HEAD", "POST"])
        name = text_after(request.uri, b"/mring/node/")
        if not name:
            raise NotFound("the name of the node is missing; use DELETE /mring/node/NAME")
        return await self.run(request, convert({"node": name}, ring.RemoveNode))

    @app.route("/mring/vnode/<vnode>", methods=["GET"])
    async def ring_vnode(self, request: Request, vnode: str) -> bytes:
        view = convert({"vnode": parse_id(vnode, 0)}, ring_transfers.GetVnode)
        return await self.run(request, view)

    @app.route("/mring/handoff", methods=["GET"])
    async def ring_handoffs(self, request: Request) -> bytes:
        view = parse_query(request.uri, ring_transfers.GetHandoffs)
        return await self.run(request, view)

    @app.route("/mring/handoff/limits", methods=["POST"])
    async def limit_handoffs(self, request: Request) -> bytes:
        return await self.run(request, body(request, ring_transfers.Limit))

    @app.route("/mring/plan", methods=["POST"])
    async def plan_ring(self, request: Request) -> bytes:
        return await self.run(request, body(request, ring.Plan))

    @app.route("/mring/commit", methods=["POST"])
    async def commit_ring(self, request: Request) -> bytes:
        return await self.run(request, body(request, ring.Commit))

    @app.route("/mring/abandon", methods=["POST"])
    async def abandon_ring_node(self, request: Request) -> bytes:
        return await self.run(request, body(request, ring.Abandon))
