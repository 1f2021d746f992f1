"""The REST routes that only named rings have.  ``ring.py`` has those of every ring."""

from typing import Any

from attrs import define
from msgspec.structs import replace
from twisted.web.http import Request

from uring.errors import BadRequest, NotFound
from uring.request_handlers.encoding.decode import decode
from uring.request_handlers.rings import named_rings, ring_orders, ring_workers
from uring.server.api.rest.base_routes import Routes
from uring.server.api.rest.parameters import name_in


@define(eq=False, slots=False)
class NamedRingRoutes(Routes):
    app = Routes.app

    @app.route("/rings", methods=["GET"])
    async def all_rings(self, request: Request) -> bytes:
        return await self.run(request, named_rings.GetRings())

    @app.route("/rings/<name>", methods=["GET"])
    async def ring_summary(self, request: Request, name: str) -> bytes:
        return await self.run(request, named_rings.GetRing(ring=name_in(request)))

    @app.route("/rings/<name>", methods=["POST"])
    async def create_ring(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.CreateRing)

    @app.route("/rings/<name>/abandon", methods=["POST"])
    async def abandon_worker(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.AbandonWorker)

    @app.route("/rings/<name>/recover", methods=["POST"])
    async def recover_ring(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.RecoverRing)

    @app.route("/rings/<name>/load", methods=["POST"])
    async def load_vnodes(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, ring_orders.LoadVnodes)

    @app.route("/rings/<name>/rollback", methods=["POST"])
    async def roll_back_vnode(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, ring_orders.RollBackVnode)

    @app.route("/rings/<name>/cancel-rollback", methods=["POST"])
    async def cancel_rollback(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, ring_orders.CancelRollback)

    @app.route("/rings/<name>/start-empty", methods=["POST"])
    async def start_empty(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, ring_orders.StartEmpty)

    @app.route("/rings/<name>/accept", methods=["POST"])
    async def accept_directory(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.AcceptDirectory)

    @app.route("/rings/<name>/dismiss", methods=["POST"])
    async def dismiss_directory(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.DismissDirectory)

    @app.route("/rings/<name>/discard", methods=["POST"])
    async def discard_copies(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.DiscardCopies)

    @app.route("/rings/<name>/upgrade", methods=["POST"])
    async def upgrade_ring(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.UpgradeRing)

    @app.route("/rings/<name>/delete", methods=["POST"])
    async def delete_ring(self, request: Request, name: str) -> bytes:
        return await self._change_ring(request, named_rings.DeleteRing)

    @app.route("/rings/<name>/state", methods=["GET"])
    async def ring_state(self, request: Request, name: str) -> bytes:
        return await self.run(request, named_rings.GetRingState(ring=name_in(request)))

    @app.route("/rings/<name>/worker/<step>", methods=["POST"])
    async def worker_step(self, request: Request, name: str, step: str) -> bytes:
        if step not in ring_workers.WORKER_REQUESTS:
            raise NotFound(f"unknown step; use one of {', '.join(ring_workers.WORKER_REQUESTS)}")
        return await self._change_ring(request, ring_workers.WORKER_REQUESTS[step])

    async def _change_ring(self, request: Request, shape: Any) -> bytes:
        content: Any = request.content
        task = decode(content.read() or b"{}", shape)  # some requests have no fields
        if task.ring:
            raise BadRequest("the ring's name belongs in the path, not in the body")
        return await self.run(request, replace(task, ring=name_in(request)))
