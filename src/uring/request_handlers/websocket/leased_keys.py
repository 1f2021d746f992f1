"""Creates a key together with a lease whose ID the client has chosen, for Lock and Join."""

from collections.abc import Sequence
from typing import Any, Protocol

from twisted.internet.defer import Deferred

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import (
    Command,
    Compare,
    DeleteRange,
    GetLease,
    GrantUnused,
    Lease,
    Refused,
    Txn,
    TxnResult,
)
from uring.errors import Conflict, UringError
from uring.request_handlers.conditions import repeatable
from uring.request_handlers.encoding import replies
from uring.request_handlers.websocket.command_order import CommandOrder


class LeaseArguments(Protocol):
    @property
    def lease(self) -> int: ...
    @property
    def ttl(self) -> float | None: ...
    @property
    def stamp(self) -> int | None: ...


async def commit_with_lease(
    engine: Engine,
    order: CommandOrder,
    given: LeaseArguments,
    txn: Txn,
    idempotency_key: str | None = None,
) -> TxnResult | None:
    """Commit ``txn``, which creates the first key that it compares.  Return None without a lease.

    With a ``ttl``, the same log entry first grants the lease, unless an earlier attempt did.
    """
    commands: list[Command] = [
        txn if idempotency_key is None else repeatable(txn, idempotency_key, given.stamp)
    ]
    if given.ttl is not None:
        commands.insert(0, GrantUnused(round(given.ttl * 1000), given.lease, given.stamp or 0))
    answers: Deferred[Sequence[Any]] = Deferred()
    order.submit(engine, commands, answers.callback)
    *granted, result = await answers
    if isinstance(result, TxnResult):
        if granted and not isinstance(granted[0], Lease):
            await _require_ttl(engine, given, txn.compares[0].key, result)
        return result
    if isinstance(result, Refused) and result.code == "conflict":
        ((lease, _),) = await read(engine, GetLease(given.lease, limit=0))
        if not lease.alive:
            if not granted or not isinstance(granted[0], Refused | UringError):
                return None
            result = granted[0]
    raise replies.to_error(result)


async def _require_ttl(engine: Engine, given: LeaseArguments, key: bytes, done: TxnResult) -> None:
    """Refuse an existing lease that would expire while the client still trusts it."""
    ((lease, _),) = await read(engine, GetLease(given.lease, limit=0))
    if lease.alive and lease.ttl_ms < round((given.ttl or 0) * 1000):
        if done.succeeded:
            is_ours = Compare(key, "create", "=", done.revision)
            await write(engine, Txn((is_ours,), (DeleteRange(key),)))
        raise Conflict(
            f"this lease already exists with the ttl {lease.ttl_ms / 1000:g}; choose a new random "
            "lease ID, or omit ttl and renew it in time"
        )
