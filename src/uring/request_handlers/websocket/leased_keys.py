"""Creates a key together with a lease whose ID the client has chosen, for Lock and Join."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Protocol

from twisted.internet.defer import Deferred

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Command, GetLease, GrantUnused, Refused, Txn, TxnResult
from uring.errors import UringError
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
    engine: Engine, order: CommandOrder, given: LeaseArguments, txn: Txn
) -> TxnResult | None:
    """Commit ``txn``, which attaches keys to the lease.  Return None if the lease has ended.

    With a ``ttl``, the same log entry first grants the lease, unless an earlier attempt did.
    """
    commands: list[Command] = [txn]
    if given.ttl is not None:
        commands.insert(0, GrantUnused(round(given.ttl * 1000), given.lease, given.stamp or 0))
    answers: Deferred[Sequence[Any]] = Deferred()
    order.submit(engine, commands, answers.callback)
    *granted, result = await answers
    if isinstance(result, TxnResult):
        return result
    if isinstance(result, Refused) and result.code == "conflict":
        ((lease, _),) = await read(engine, GetLease(given.lease))
        if not lease.alive:
            if not granted or not isinstance(granted[0], Refused | UringError):
                return None
            result = granted[0]
    raise replies.to_error(result)
