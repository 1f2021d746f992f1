"""Runs the keepers, the background jobs that maintain partition assignments and hash rings.

Every process starts the keepers, but they only do work in the process that is elected as the
leader.
"""

import os
import socket
from collections.abc import Callable
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import Compare, Grant, KeepAlive, Put, Range, Revoke, Txn
from uring.core.mring.takeover import CHECK_SECONDS, TakeOver
from uring.core.partitions.keeper import Keeper
from uring.core.partitions.model import KEEPER_KEY, leader_value
from uring.errors import UringError

TTL_MS = 2000
"""The TTL of the leader's lease, in milliseconds.  etcd allows no shorter TTL."""
PAUSE_SECONDS = 0.5
_log = Logger(namespace="uring.etcd")


@define(eq=False)
class Leadership:
    """Elects one process as the leader, using a key with a lease.

    The leader maintains partition assignments and hash rings.  A brief overlap of two leaders is
    harmless, because a leader's write succeeds only if the data that it has read is unchanged.
    """

    _engine: Engine
    _clock: Any
    on_grant: Callable[[int], None] = lambda lease: None
    """Called with the lease ID each time this process becomes the leader."""
    _lease: int = field(default=0, init=False)
    _valid_until: float = field(default=float("-inf"), init=False)
    _running: Deferred[None] | None = field(default=None, init=False)

    def is_leader(self) -> bool:
        return bool(self._clock.seconds() < self._valid_until)

    def cluster_replaced(self) -> None:
        self._lease = 0
        self._valid_until = float("-inf")

    def start(self) -> None:
        self._running = Deferred.fromCoroutine(self._run())
        self._running.addErrback(_cancelled)

    async def stop(self) -> None:
        """Revoke the leader's lease, so that another process can take over immediately."""
        if self._running is not None:
            self._running.cancel()
        self._valid_until = float("-inf")
        if self._lease:
            revoking = Deferred.fromCoroutine(write(self._engine, Revoke(self._lease)))
            revoking.addTimeout(PAUSE_SECONDS, self._clock).addErrback(lambda failure: None)
            await revoking

    async def _run(self) -> None:
        while True:
            try:
                await (self._renew() if self._lease else self._campaign())
            except UringError as error:
                _log.debug("the leadership is uncertain: {error}", error=error)
            await deferLater(self._clock, PAUSE_SECONDS)

    async def _renew(self) -> None:
        sent_at = self._clock.seconds()
        (lease,) = await write(self._engine, KeepAlive(self._lease))
        if lease.alive:
            self._valid_until = sent_at + lease.ttl_ms / 1000
        else:
            self._lease = 0

    async def _campaign(self) -> None:
        (found,) = await read(self._engine, Range(KEEPER_KEY))
        if found.items:
            return
        sent_at = self._clock.seconds()
        (lease,) = await write(self._engine, Grant(TTL_MS))
        about = leader_value(socket.gethostname(), os.getpid())
        create = Txn((Compare(KEEPER_KEY, "create", "=", 0),), (Put(KEEPER_KEY, about, lease.id),))
        (result,) = await write(self._engine, create)
        if result.succeeded:
            self._lease = lease.id
            self._valid_until = sent_at + lease.ttl_ms / 1000
            self.on_grant(lease.id)
        else:
            await write(self._engine, Revoke(lease.id))


@define(eq=False)
class Keepers:
    _engine: Engine
    _clock: Any
    _is_measuring: Callable[[], bool] = lambda: False
    """Returns whether this process exports metrics that would otherwise be the leader's."""
    leadership: Leadership = field(init=False)
    _keeper: Keeper = field(init=False)
    _checking: Deferred[None] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.leadership = Leadership(self._engine, self._clock)
        self._keeper = Keeper(self._engine, self._clock, self.leadership.is_leader)

    def start(self) -> None:
        self.leadership.start()
        self._keeper.start()
        self._checking = Deferred.fromCoroutine(self._check_rings()).addErrback(_cancelled)

    async def stop(self) -> None:
        self._checking.cancel()
        self._keeper.stop()
        await self.leadership.stop()

    async def _check_rings(self) -> None:
        """Check the hash rings periodically.

        This is a plain loop because Twisted's LoopingCall would install the global reactor in a
        client's program.
        """
        take_over = TakeOver(
            self._engine, self.leadership.is_leader, is_measuring=self._is_measuring
        )
        while True:
            await deferLater(self._clock, CHECK_SECONDS)
            # Do not await check()'s Deferred directly: it would swallow a cancellation, so stop()
            # could not end this loop.
            checked: Deferred[None] = Deferred()
            take_over.check().chainDeferred(checked)
            await checked


def _cancelled(failure: Failure) -> None:
    failure.trap(CancelledError)
