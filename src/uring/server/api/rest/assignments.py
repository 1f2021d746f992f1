"""The REST routes for assignments."""

from __future__ import annotations

from attrs import define
from msgspec import Struct
from twisted.web.http import Request

from uring.request_handlers.assignments import GetAssignment, GetAssignments
from uring.server.api.rest.base_routes import Routes
from uring.server.api.rest.parameters import name_in, parse_query


class ItemQuery(Struct, frozen=True):
    item: str


@define(eq=False, slots=False)
class AssignmentRoutes(Routes):
    app = Routes.app

    @app.route("/assignments", methods=["GET"])
    async def all_assignments(self, request: Request) -> bytes:
        return await self.all_sets(request, "assignments")

    @app.route("/assignments/<name>", methods=["GET"])
    async def assignments(self, request: Request, name: str) -> bytes:
        return await self.run(request, GetAssignments(name_in(request)))

    @app.route("/assignments/<name>/owner", methods=["GET"])
    async def assignment_owner(self, request: Request, name: str) -> bytes:
        item = parse_query(request.uri, ItemQuery).item
        return await self.run(request, GetAssignment(name_in(request), item))
