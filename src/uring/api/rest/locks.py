"""The routes that list locks, and break them."""

from __future__ import annotations

import math
from typing import Any

from attrs import define
from twisted.internet.defer import Deferred
from twisted.web.http import Request

from uring.api.lock_queues import FEW_TURNS, Queue, Turn, break_lock, find_names, read_queues
from uring.api.rest.parameters import ReadParameters, parse_query
from uring.api.rest.routes import Routes, as_json, body, shielded
from uring.api.schema.arguments import Arguments, Id, Key, Prefix
from uring.api.schema.values import text_or_base64
from uring.engine.requests import compute
from uring.keyspace.leases import ID_END

LOCK_VALUE_BYTES = 256
"""Bytes of the value that the holder of a lock has stored, in a list."""


class LeasePage(Arguments, frozen=True):
    """A page that begins after a lease.  The IDs from 2^63 on are etcd's negative ones."""

    after: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.after < ID_END:  # msgspec has no bounds of this size
            raise ValueError("after must be the field after of the previous page")


class LocksParameters(LeasePage, frozen=True):
    name: Prefix = ""
    prefix: Prefix = ""


class BreakBody(Arguments, frozen=True):
    name: Key
    token: Id | None = None


def shortened(value: bytes) -> str:
    return value[:LOCK_VALUE_BYTES].decode(errors="replace")


@define(eq=False, slots=False)
class LockRoutes(Routes):
    app = Routes.app

    @app.route("/locks", methods=["GET"])
    async def locks(self, request: Request) -> bytes:
        given = parse_query(request.uri, LocksParameters, strict=True)
        is_stale = parse_query(request.uri, ReadParameters).is_stale()
        if not given.name:
            found, last = await find_names(self.engine, given.after, is_stale)
            names = sorted(name for name in found if name.startswith(given.prefix.encode()))
        else:  # one lock needs no pages
            names, last = [given.name.encode()] if given.name.startswith(given.prefix) else [], 0
        queues = await read_queues(self.engine, names, is_stale)
        count = sum(len(queue.holders) + len(queue.waiters) for queue in queues)

        def work() -> list[dict[str, Any]]:
            return [self._queue_to_json(queue) for queue in queues]

        locks = await compute(self.engine, work, count > FEW_TURNS)
        return as_json(request, 200, {"locks": locks, "after": last or None})

    @app.route("/locks/break", methods=["POST"])
    async def break_lock(self, request: Request) -> bytes:
        given = body(request, BreakBody)
        breaking = break_lock(self.engine, given.name.encode(), given.token or 0)
        removed = await shielded(Deferred.fromCoroutine(breaking))
        data = {
            "name": given.name,
            "holders": list(map(_turn_to_json, removed.holders)),
            "waiters": list(map(_turn_to_json, removed.waiters)),
        }
        return as_json(request, 200, data)

    def _queue_to_json(self, queue: Queue) -> dict[str, Any]:
        return {
            "name": text_or_base64(queue.name),
            "holders": [self._with_age(turn, queue.name) for turn in queue.holders],
            "waiters": [self._with_age(turn, None) for turn in queue.waiters],
        }

    def _with_age(self, turn: Turn, held: bytes | None) -> dict[str, Any]:
        """Return a turn with the time for which it has ``held`` a lock, or else has waited."""
        lease = turn.item.lease
        seconds, is_exact = self.engine.held_since(lease, held) if lease else (0.0, False)
        if held is not None and turn.limit > 1 and is_exact:
            # The node counts from the last release, but this may have been a holder before it.
            is_exact = self.engine.held_since(lease, None)[0] - seconds < 1
        return {**_turn_to_json(turn), "seconds": round(seconds, 3), "exact": is_exact}


def _turn_to_json(turn: Turn) -> dict[str, Any]:
    return {
        "token": turn.token,
        "value": shortened(turn.value),
        "limit": None if turn.limit == math.inf else turn.limit,
        "key": text_or_base64(turn.item.key),
        "lease": turn.item.lease or None,
    }
