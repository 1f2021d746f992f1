"""The REST routes of routers."""

from attrs import define
from msgspec import Struct
from twisted.web.http import Request

from uring.request_handlers import routers
from uring.server.api.rest.base_routes import Routes
from uring.server.api.rest.parameters import name_in, parse_query


class OwnerQuery(Struct, frozen=True):
    key: str


@define(eq=False, slots=False)
class RouterRoutes(Routes):
    app = Routes.app

    @app.route("/routers", methods=["GET"])
    async def all_routers(self, request: Request) -> bytes:
        return await self.run(request, routers.GetRouters())

    @app.route("/routers/<name>", methods=["GET"])
    async def router_summary(self, request: Request, name: str) -> bytes:
        return await self.run(request, routers.GetRouter(router=name_in(request)))

    @app.route("/routers/<name>/owner", methods=["GET"])
    async def router_owner(self, request: Request, name: str) -> bytes:
        key = parse_query(request.uri, OwnerQuery).key
        return await self.run(request, routers.GetRouterOwner(key, router=name_in(request)))

    @app.route("/routers/<name>/secret", methods=["POST"])
    async def router_secret(self, request: Request, name: str) -> bytes:
        return await self.run(request, routers.GetRouterSecret(router=name_in(request)))
