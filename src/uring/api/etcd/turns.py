"""The key that one call of Lock or Campaign has in the queue.

A client that gives up on a call repeats it with the same lease, and so with the same key, perhaps
at another node.  The two calls can reach the log in any order.  Therefore, a call that finds the
key claims it by storing it again, and a call that fails deletes the key only if it has created the
key and no other call has claimed it.  A call that is cancelled claims nothing.
"""

from __future__ import annotations

import secrets
from contextlib import suppress
from functools import partial

from attrs import define, field

from uring.api.etcd.errors import EtcdError
from uring.api.etcd.kv import change
from uring.api.etcd.waiting import until_served
from uring.engine.interface import Engine
from uring.errors import UringError
from uring.keyspace.commands import Compare, DeleteRange, Put, Txn


@define(eq=False)
class Turn:
    _engine: Engine
    _put: Put
    _idempotency_key: str = field(default="", init=False)
    """That of a creation whose outcome is not known yet; otherwise empty."""
    _created: int = field(default=0, init=False)
    """The revision at which this call has created the key, 0 if it has not."""

    async def enter(self) -> None:
        """Create the key, or else claim it.  Raises EtcdError and UringError."""
        claim = Txn((Compare(self._put.key, "create", ">", 0),), (self._put,))
        while True:
            await until_served(self._engine, self._create)
            if self._created:
                return
            (claimed,) = await until_served(self._engine, partial(change, self._engine, claim))
            if claimed.succeeded:
                return

    async def withdraw(self) -> None:
        """Delete the key if it is only this call's.  After an error, it ends with its lease."""
        with suppress(EtcdError, UringError):
            if self._idempotency_key:
                await until_served(self._engine, self._create)
            if self._created:
                key = self._put.key
                delete = Txn((Compare(key, "mod", "=", self._created),), (DeleteRange(key),))
                await until_served(self._engine, partial(change, self._engine, delete))

    async def _create(self) -> None:
        """Create the key unless it exists, or learn the outcome of the last attempt to do so."""
        earlier = self._idempotency_key
        self._idempotency_key = earlier or secrets.token_hex(16)
        create = Txn((Compare(self._put.key, "create", "=", 0),), (self._put,))
        try:
            (result,) = await change(self._engine, create, self._idempotency_key)
        except (EtcdError, UringError) as error:
            if isinstance(error, EtcdError) or error.definite:
                self._idempotency_key = earlier
            raise
        self._idempotency_key, self._created = "", result.revision if result.succeeded else 0
