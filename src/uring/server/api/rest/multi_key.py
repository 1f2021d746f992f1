"""The REST routes that involve several keys: listings, deletions, batches and transactions."""

from typing import Any

from attrs import define
from twisted.internet.task import deferLater
from twisted.web.http import Request

from uring.core.engine.requests import write
from uring.request_handlers import idempotent_tasks, kv
from uring.request_handlers.conditions import repeatable
from uring.request_handlers.encoding import replies
from uring.request_handlers.prefix_deletion import DeletePrefix
from uring.request_handlers.websocket.session import run_commands
from uring.server.api.http.large_bodies import send_pieces
from uring.server.api.rest.base_routes import Routes, as_json, body, is_stale, respond, sized
from uring.server.api.rest.conditional_requests import parse_call, refuse_call
from uring.server.api.rest.parameters import parse_query


@define(eq=False, slots=False)
class MultiKeyRoutes(Routes):
    app = Routes.app

    @app.route("/kv", methods=["GET"])
    async def list_keys(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, kv.List, strict=True))

    @app.route("/kv", methods=["POST"])
    async def run_commands(self, request: Any) -> bytes:
        refuse_call(request.requestHeaders, "omit it, and give each command an idempotency_key")
        running = run_commands(self.engine, self.limits, is_stale(request), request.content.read())
        return sized(request, replies.JSON, await running)

    @app.route("/kv", methods=["DELETE"], query=("prefix", "limit"))
    async def delete_prefix(self, request: Any) -> bytes:
        return await self.run(request, parse_query(request.uri, DeletePrefix))

    @app.route("/txn", methods=["POST"])
    async def transact(self, request: Any) -> bytes | None:
        txn = body(request, kv.TxnBody)
        command = repeatable(txn.request(), *parse_call(request.requestHeaders))
        (result,) = await write(self.engine, command)
        if txn.size(result) <= replies.PIECES_BYTES:
            return respond(request, txn.outcome(result))
        clock = request.channel.site.clock
        pieces = []
        for piece in txn.pieces(result):
            pieces.append(piece)
            await deferLater(clock, 0)
        finished = request.notifyFinish()
        send_pieces(request, replies.JSON, pieces, clock)
        await finished
        return None

    @app.route("/stamp", methods=["GET"])
    async def stamp(self, request: Request) -> bytes:
        _, stamp, _ = await self.outcome(request, idempotent_tasks.Stamp())
        return as_json(request, 200, {"stamp": stamp})
