"""Requests that list locks and leases with their holders, or break a lock."""

from __future__ import annotations

import math
from typing import Any

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import GetLeases, LeaseHolder
from uring.core.keyspace.leases import ID_END
from uring.core.keyspace.records import CLIENT
from uring.core.mring.model import worker_name
from uring.core.recipes.ephemeral_keys import purpose_of
from uring.core.recipes.locks import is_lock_key
from uring.request_handlers import kv
from uring.request_handlers.arguments import Count, Id, Key, Outcome, Prefix, ReadingTask, Task
from uring.request_handlers.encoding.values import text_or_base64
from uring.request_handlers.locks.lock_admin import (
    FEW_TURNS,
    Queue,
    Turn,
    break_lock,
    find_names,
    read_queues,
)

LOCK_VALUE_BYTES = 256
"""Listings truncate a lock holder's value to this many bytes."""


class _LeasePage(ReadingTask, frozen=True):
    """A request for the page of results that follows the lease ID ``after``.

    ``after`` is an unsigned 64-bit number, so etcd's negative lease IDs appear as 2^63 and above.
    """

    after: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.after < ID_END:  # msgspec's constraints cannot express a bound this large.
            raise ValueError('after must be the value of "after" from the previous page')


class ListLocks(_LeasePage, frozen=True):
    name: Prefix = ""
    prefix: Prefix = ""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        if not self.name:
            found, last = await find_names(engine, self.after, is_stale)
            names = sorted(name for name in found if name.startswith(self.prefix.encode()))
        else:  # A lookup by name needs no pagination.
            names = [self.name.encode()] if self.name.startswith(self.prefix) else []
            last = 0
        queues = await read_queues(engine, names, is_stale)
        count = sum(len(queue.holders) + len(queue.waiters) for queue in queues)

        def work() -> list[dict[str, Any]]:
            return [_queue_to_json(engine, queue) for queue in queues]

        locks = await compute(engine, work, count > FEW_TURNS)
        return 200, {"locks": locks, "after": last or None}, None


class BreakLock(Task, frozen=True):
    name: Key
    token: Id | None = None

    async def run(self, engine: Engine) -> Outcome:
        removed = await break_lock(engine, self.name.encode(), self.token or 0)
        data = {
            "name": self.name,
            "holders": list(map(_turn_to_json, removed.holders)),
            "waiters": list(map(_turn_to_json, removed.waiters)),
        }
        return 200, data, None


class ListLeases(_LeasePage, frozen=True):
    limit: Count = 100

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        (found,) = await read(engine, GetLeases(self.after, self.limit), stale=is_stale)
        leases = [_holder_to_json(engine, holder) for holder in found.items]
        return 200, {"leases": leases, "after": found.last or None}, None


def _shortened(value: bytes) -> str:
    return value[:LOCK_VALUE_BYTES].decode(errors="replace")


def _queue_to_json(engine: Engine, queue: Queue) -> dict[str, Any]:
    return {
        "name": text_or_base64(queue.name),
        "holders": [_with_age(engine, turn, queue.name) for turn in queue.holders],
        "waiters": [_with_age(engine, turn, None) for turn in queue.waiters],
    }


def _with_age(engine: Engine, turn: Turn, held: bytes | None) -> dict[str, Any]:
    """Return a holder or waiter as JSON, including how long it has held or waited.

    ``held`` is the lock's name for a holder, and None for a waiter.
    """
    lease = turn.item.lease
    seconds, is_exact = engine.held_since(lease, held) if lease else (0.0, False)
    if held is not None and turn.limit > 1 and is_exact:
        # held_since() counts from the last time that anyone released the lock, but this holder of a
        # shared lock may have acquired it earlier.  The lease's age is an upper bound, so report
        # the time as exact only if the two differ by less than a second.
        is_exact = engine.held_since(lease, None)[0] - seconds < 1
    return {**_turn_to_json(turn), "seconds": round(seconds, 3), "exact": is_exact}


def _turn_to_json(turn: Turn) -> dict[str, Any]:
    return {
        "token": turn.token,
        "value": _shortened(turn.value),
        "limit": None if turn.limit == math.inf else turn.limit,
        "key": text_or_base64(turn.item.key),
        "lease": turn.item.lease or None,
    }


def _holder_to_json(engine: Engine, holder: LeaseHolder) -> dict[str, Any]:
    """Return a lease as JSON, including the lock or ring node that it belongs to."""
    keys = [item for item in holder.items if item.name[:1] == CLIENT]
    locks = [item for item in keys if is_lock_key(item.key, holder.lease.id)]
    lock = None
    name = None
    if locks:
        name = locks[0].key.rpartition(b"/")[0]
        value = _shortened(locks[0].value)
        lock = {"name": text_or_base64(name), "token": locks[0].create_revision, "value": value}
    seconds, is_exact = engine.held_since(holder.lease.id, name)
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
