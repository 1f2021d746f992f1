"""The routes of lists of keys, lists of commands, transactions and leases."""

from __future__ import annotations

from typing import Any

from attrs import define
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.web.http import Request

from uring.api.http.large_bodies import send_pieces
from uring.api.rest.conditional import parse_conditions
from uring.api.rest.locks import LeasePage, shortened
from uring.api.rest.parameters import ReadParameters, parse_id, parse_query
from uring.api.rest.routes import Routes, as_json, body, respond, sized
from uring.api.schema import calls, kv, replies
from uring.api.schema.arguments import Consistency, Count
from uring.api.schema.conditions import repeatable
from uring.api.schema.decode import decode_list
from uring.api.schema.values import text_or_base64
from uring.api.websocket.session import Session
from uring.engine.requests import write
from uring.errors import BadRequest
from uring.keyspace.commands import GetLeases, LeaseHolder
from uring.keyspace.records import CLIENT
from uring.recipes.locks import is_lock_key
from uring.recipes.running_keys import purpose_of
from uring.ring.model import worker_name

_COMMANDS = {shape.__name__: shape for shape in kv.COMMANDS}


class _StaleGet(kv.Get, frozen=True):
    consistency: Consistency = "stale"


class LeasesParameters(LeasePage, frozen=True):
    limit: Count = 100


@define(eq=False, slots=False)
class KeyspaceRoutes(Routes):
    app = Routes.app

    @app.route("/kv", methods=["GET"])
    async def list_keys(self, request: Request) -> bytes:
        return await self.run(request, parse_query(request.uri, kv.List, strict=True))

    @app.route("/kv", methods=["POST"])
    def run_commands(self, request: Any) -> Deferred[bytes]:
        """Run a list of commands, which are those of the WebSocket without a rid."""
        is_stale = parse_query(request.uri, ReadParameters).is_stale()
        texts = decode_list(request.content.read(), self.limits.batch_commands)
        answer: Deferred[bytes] = Deferred()

        def done(answers: bytes) -> None:
            answer.callback(sized(request, replies.JSON, answers))

        batch = replies.BatchReply(
            len(texts), self.limits.batch_answer_bytes, done, with_rids=False
        )
        session = Session(
            self.engine, self.limits, "", send=lambda reply: None, set_busy=lambda is_busy: None
        )
        session.run_list(texts, {**_COMMANDS, "Get": _StaleGet} if is_stale else _COMMANDS, batch)
        return answer

    @app.route("/txn", methods=["POST"])
    async def transact(self, request: Any) -> bytes | None:
        conditions = parse_conditions(request.requestHeaders)
        if conditions.comparison:
            raise BadRequest(
                "a transaction takes its conditions from the body; leave If-Match and "
                "If-None-Match out"
            )
        txn = body(request, kv.TxnBody)
        command = repeatable(txn.request(), conditions.idempotency_key, conditions.stamp)
        (result,) = await write(self.engine, command)
        if txn.size(result) <= replies.PIECES_BYTES:
            return respond(request, txn.outcome(result))
        clock, pieces = request.channel.site.clock, []
        for piece in txn.pieces(result):
            pieces.append(piece)
            await deferLater(clock, 0)
        finished = request.notifyFinish()
        send_pieces(request, replies.JSON, pieces, clock)
        await finished
        return None

    @app.route("/stamp", methods=["GET"])
    async def stamp(self, request: Request) -> bytes:
        _, stamp, _ = await self.outcome(request, calls.Stamp())
        return as_json(request, 200, {"stamp": stamp})

    @app.route("/lease", methods=["POST"])
    async def grant(self, request: Request) -> bytes:
        return await self.run(request, kv.Grant(body(request, kv.GrantBody).ttl), 201)

    @app.route("/lease", methods=["GET"])
    async def leases(self, request: Request) -> bytes:
        given = parse_query(request.uri, LeasesParameters, strict=True)
        found = await self.query(request, GetLeases(given.after, given.limit))
        leases = [self._holder_to_json(holder) for holder in found.items]
        return as_json(request, 200, {"leases": leases, "after": found.last or None})

    def _holder_to_json(self, holder: LeaseHolder) -> dict[str, Any]:
        """Return a lease with the lock and the node of the ring that it is for."""
        keys = [item for item in holder.items if item.name[:1] == CLIENT]
        locks = [item for item in keys if is_lock_key(item.key, holder.lease.id)]
        lock, name = None, None
        if locks:
            name = locks[0].key.rpartition(b"/")[0]
            value = shortened(locks[0].value)
            lock = {"name": text_or_base64(name), "token": locks[0].create_revision, "value": value}
        seconds, is_exact = self.engine.held_since(holder.lease.id, name)
        node = next(filter(None, map(worker_name, holder.items)), None)
        purposes = (purpose_of(item.key, holder.lease.id) for item in keys)
        return {
            **kv.lease_to_json(holder.lease),
            "purpose": "ring" if node is not None else next(filter(None, purposes), None),
            "seconds": round(seconds, 3),
            "exact": is_exact,
            "node": node,
            "lock": lock,
            "keys": [text_or_base64(item.key) for item in keys],
            "key_count": holder.key_count,
        }

    @app.route("/lease/<lease>", methods=["GET"])
    async def lease(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.Lease(parse_id(lease)))

    @app.route("/lease/<lease>", methods=["POST"])
    async def keep_alive(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.KeepAlive(parse_id(lease)))

    @app.route("/lease/<lease>", methods=["DELETE"])
    async def revoke(self, request: Request, lease: str) -> bytes:
        return await self.run(request, kv.Revoke(parse_id(lease)))
