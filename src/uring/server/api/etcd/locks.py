"""etcd's Lock and Election services.

Each contender creates a key under the lock's or election's name, attached to its lease.  The
contender with the oldest key holds the lock or is the leader.  The keys have the same format as in
etcd's client libraries.
"""

import secrets
from contextlib import suppress
from functools import partial

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, until_served, write
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Compare, DeleteRange, Grant, Put, Range, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import KeyValue
from uring.core.recipes.locks import etcd_lock_key
from uring.errors import UringError
from uring.server.api.etcd import errors
from uring.server.api.etcd.errors import EtcdError, translate
from uring.server.api.etcd.kv import bounds, change, check_size, to_kv, to_put
from uring.server.api.etcd.lock_queues import LEADER, Follower, PrefixQueue
from uring.server.api.etcd.response_header import header
from uring.server.api.etcd.streams import Stream

TTL_MS = 60_000
"""The TTL of the lease that is granted when a request doesn't specify one.  It is never renewed."""


@define(eq=False)
class Turn:
    """A Lock or Campaign call's place in the queue of waiters, represented by a key.

    A client that gives up on a call retries with the same lease, possibly on another node.  The key
    is named after the lease, so both calls use the same key.  They can reach the Raft log in either
    order, and the abandoned call's cleanup must not delete the key that the retry relies on.

    To prevent that, a call that finds the key already there claims it by writing it again, unless
    the call has been cancelled.  Cleanup only deletes the key if the same call created it and no
    other call has claimed it since.
    """

    _engine: Engine
    _put: Put
    _idempotency_key: str = field(default="", init=False)
    """The idempotency key of an attempt to create the lock key whose outcome is still unknown.
    Empty if there is no such attempt."""
    _created: int = field(default=0, init=False)
    """The revision at which this call created the key, or 0 if it didn't."""

    async def enter(self) -> None:
        """Join the queue: create the key, or claim it by rewriting it if it already exists."""
        claim = Txn((Compare(self._put.key, "create", ">", 0),), (self._put,))
        while True:
            await until_served(self._engine, self._create)
            if self._created:
                return
            (claimed,) = await until_served(self._engine, partial(change, self._engine, claim))
            if claimed.succeeded:
                return

    async def withdraw(self) -> None:
        """Delete the key if this call created it and no other call has rewritten it since.

        Errors are ignored, because the key is deleted anyway when its lease expires.
        """
        with suppress(EtcdError, UringError):
            if self._idempotency_key:
                await until_served(self._engine, self._create)
            if self._created:
                key = self._put.key
                delete = Txn((Compare(key, "mod", "=", self._created),), (DeleteRange(key),))
                await until_served(self._engine, partial(change, self._engine, delete))

    async def _create(self) -> None:
        """Create the key unless it exists, and set ``_created``.

        If the previous attempt's outcome is unknown, its idempotency key is reused, so that the
        cluster reports that outcome instead of running the transaction again.
        """
        earlier = self._idempotency_key
        self._idempotency_key = earlier or secrets.token_hex(16)
        create = Txn((Compare(self._put.key, "create", "=", 0),), (self._put,))
        try:
            (result,) = await change(self._engine, create, self._idempotency_key)
        except (EtcdError, UringError) as error:
            if isinstance(error, EtcdError) or error.definite:
                self._idempotency_key = earlier
            raise
        self._idempotency_key = ""
        self._created = result.revision if result.succeeded else 0


async def _acquire(engine: Engine, name: bytes, lease: int, value: bytes) -> m.LeaderKey:
    """Join the queue for ``name``, and return this client's key once it is the oldest key.

    If the call fails or the client disconnects while waiting, the key is removed from the queue.
    """
    if not lease:
        (granted,) = await until_served(engine, partial(write, engine, Grant(TTL_MS)))
        lease = m.signed(granted.id)
    folder, _ = bounds(name + b"/", b"")
    key = etcd_lock_key(folder[:-1], lease)
    turn = Turn(engine, to_put(m.PutRequest(key=key[1:], value=value, lease=lease)))
    try:
        await turn.enter()
        created = await until_served(engine, partial(_until_oldest, engine, folder, key))
    except Exception:
        Deferred.fromCoroutine(turn.withdraw())
        raise
    return m.LeaderKey(name=name, key=key[1:], rev=created, lease=lease)


async def _until_oldest(engine: Engine, folder: bytes, key: bytes) -> int:
    """Wait until ``key`` is the oldest key under the prefix ``folder``.

    Return the key's create revision.
    """
    first = 0
    while True:
        some = Range(folder, after(folder), limit=2, keys_only=True)
        own, found = await read(engine, Range(key, keys_only=True), some)
        if not own.items:
            # The lease expired or was revoked during the wait, which deleted the key.
            raise errors.LEASE_NOT_FOUND
        created: int = own.items[0].create_revision
        if created == first or [item.name for item in found.items] == [key]:
            return created
        with Follower.of(engine, folder, key) as follower:
            await follower.until(partial(_is_wait_over, key, created))
            first = created if follower.queue.tokens.get(key) == created else 0


def _is_wait_over(key: bytes, created: int, queue: PrefixQueue) -> bool:
    """Return whether the key that was created at that revision is the oldest one, or is gone."""
    if queue.revision < created:
        return False
    return queue.tokens.get(key) != created or not queue.ahead(created)


# -- locks -----------------------------------------------------------------------------------------


async def lock(engine: Engine, request: m.LockRequest) -> m.LockResponse:
    mine = await _acquire(engine, request.name, request.lease, b"")
    return m.LockResponse(header=header(engine), key=mine.key)


async def unlock(engine: Engine, request: m.UnlockRequest) -> m.Response:
    (deleted,) = await change(engine, DeleteRange(*bounds(request.key, b"")))
    return m.Response(header=header(engine, deleted.revision))


# -- elections -------------------------------------------------------------------------------------


async def campaign(engine: Engine, request: m.CampaignRequest) -> m.CampaignResponse:
    mine = await _acquire(engine, request.name, request.lease, request.value)
    return m.CampaignResponse(header=header(engine), leader=mine)


async def proclaim(engine: Engine, request: m.ProclaimRequest) -> m.Response:
    """Update the leader's value."""
    leader = request.leader
    put = to_put(m.PutRequest(key=leader.key, value=request.value, lease=leader.lease))
    (result,) = await change(engine, Txn((Compare(put.key, "create", "=", leader.rev),), (put,)))
    if not result.succeeded:
        raise errors.NOT_LEADER
    return m.Response(header=header(engine, result.revision))


async def resign(engine: Engine, request: m.ResignRequest) -> m.Response:
    leader = request.leader
    key, _ = bounds(leader.key, b"")
    resigning = Txn((Compare(key, "create", "=", leader.rev),), (DeleteRange(key),))
    (result,) = await change(engine, resigning)
    return m.Response(header=header(engine, result.revision))


async def leader(engine: Engine, request: m.LeaderRequest) -> m.LeaderResponse:
    found, _ = await _find_leader(engine, request.name)
    if found is None:
        raise errors.NO_ELECTED_LEADER
    return m.LeaderResponse(header=header(engine), kv=to_kv(found))


async def _find_leader(engine: Engine, name: bytes) -> tuple[KeyValue | None, int]:
    """Return the leader's key (None if there is no leader) and the revision of the read."""
    folder, _ = bounds(name + b"/", b"")
    query = Range(folder, after(folder), limit=1, sort="create")
    (found,) = await read(engine, query)
    check_size(found, query)
    return found.items[0] if found.items else None, found.revision


@define(eq=False)
class LeaderStream:
    """Sends an election's leader, and sends it again whenever the leader or its value changes."""

    engine: Engine
    stream: Stream
    _last: KeyValue | None = field(default=None, init=False)
    """The leader key that was sent most recently."""
    _revision: int = field(default=0, init=False)
    """The revision at which the leader was last looked up.  The shared queue may lag behind it."""
    _observing: Deferred[None] | None = field(default=None, init=False)
    _readable: Deferred[None] | None = field(default=None, init=False)
    """Fires when the client resumes reading."""

    def received(self, request: m.LeaderRequest) -> None:
        self.closed()
        self._last = None
        self._observing = Deferred.fromCoroutine(self._observe(request.name))

    async def _observe(self, name: bytes) -> None:
        try:
            while True:
                if self.stream.full:
                    self._readable = Deferred()
                    await self._readable
                send = partial(self._send_leaders, name)
                await until_served(self.engine, send, self.stream.needs_leader)
        except CancelledError:
            return
        except Exception as error:
            self.stream.end(translate(error))

    async def _send_leaders(self, name: bytes) -> None:
        """Send each new leader or value, until the client stops reading."""
        found, self._revision = await _find_leader(self.engine, name)
        folder, _ = bounds(name + b"/", b"")
        with Follower.of(self.engine, folder, LEADER) as follower:
            while not self.stream.full:
                if found is not None and found != self._last:
                    self._last = found
                    about = header(self.engine, self._revision)
                    self.stream.send(m.LeaderResponse(header=about, kv=to_kv(found)))
                await follower.until(lambda queue: queue.revision > self._revision)
                found = follower.queue.leader
                self._revision = follower.queue.revision

    def resumed(self) -> None:
        readable, self._readable = self._readable, None
        if readable is not None:
            readable.callback(None)

    def closed(self) -> None:
        observing, self._observing = self._observing, None
        if observing is not None:
            observing.cancel()
