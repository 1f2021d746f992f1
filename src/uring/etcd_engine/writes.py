"""Writes keys to etcd.  Each write is a transaction that is conditional on the access tokens.

If the tokens have changed since the request was authorized, the transaction has no effect.  The
request is then checked against the new tokens, and retried.

A write with an idempotency key also stores a marker key, by which a retry is recognized (see
``idempotency.py``).
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

from attrs import define, field
from twisted.internet.defer import DeferredLock

from uring.core.auth.permissions import needed
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import Fields
from uring.core.keyspace.commands import (
    ASSIGNMENT,
    Command,
    Compare,
    DeleteRange,
    Grant,
    KeepAlive,
    Once,
    Op,
    Put,
    Range,
    Revoke,
    Txn,
)
from uring.core.keyspace.keys import AUTH
from uring.core.keyspace.records import SYSTEM
from uring.errors import NotSupported, OutcomeUnknown, UringError
from uring.etcd_engine.cluster import Cluster, Permit
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.health import Health
from uring.etcd_engine.idempotency import Marker, MarkerLeases, replay
from uring.etcd_engine.reads import Reads

_NO_ROOM = (
    "etcd has no room for the marker of an idempotency key beside this request; send it without "
    "the key"
)
CHANGES_MAX = 64
"""The maximum number of writes per batch.

etcd allows 128 operations per transaction, and each write may need a second operation to store its
idempotency marker.
"""
BYTES_MAX = 1 << 20
"""The maximum size of a batch's keys and values in bytes, safely below etcd's 1.5 MiB limit."""


class Repeated(Exception):
    """Some of a batch's writes may already be applied, so each must be retried individually."""


@define(eq=False)
class Writes:
    """Write operations.

    All methods raise Refusal if etcd rejects a request, and UringError if etcd cannot serve it.
    """

    _cluster: Cluster
    _reads: Reads
    _health: Health
    _leases: MarkerLeases

    async def apply(self, commands: Sequence[Any], permit: Permit) -> Sequence[Any]:
        """Apply one command, or a batch of writes to different keys, and return the results.

        Raise Repeated if some of a batch's writes may already have been applied.
        """
        first = commands[0]
        if not isinstance(first, Once):
            return await self._transact(commands, (), 0, permit)
        markers = [Marker.of(self._cluster.names, each) for each in commands]
        ops = [each.command for each in commands]
        while True:
            lease = 0
            try:
                lease = await self._leases.take(len(markers))
                return await self._transact(ops, markers, lease, permit)
            except Refusal as refusal:
                if refusal.says(errors.LEASE_NOT_FOUND) and await self._leases.drop_if_ended(lease):
                    continue
                if refusal.says(errors.LEASE_NOT_FOUND, errors.KEY_NOT_FOUND):
                    # No earlier attempt was applied, so the refusal is final.  etcd reports these
                    # errors only after the transaction's comparisons have passed, and one of them
                    # checks that the idempotency marker does not exist.
                    raise
                return await self._after_refusal(refusal, ops, markers)

    async def _after_refusal(
        self, refusal: Refusal, ops: Sequence[Op], markers: Sequence[Marker]
    ) -> Sequence[Any]:
        """Check whether a request that etcd has refused was applied nevertheless.

        That happens if an earlier attempt succeeded, or if this write exceeded etcd's quota: etcd
        applies such a write, but reports an error.  If the request's idempotency marker exists,
        return the request's result.  Otherwise raise an error.
        """
        if len(ops) > 1:
            raise Repeated
        try:
            found = await self._cluster.channel.call(methods.RANGE, markers[0].read())
        except Refusal, UringError:
            if refusal.says(errors.NO_SPACE):
                raise errors.full_in_doubt(refusal) from None
            found = m.RangeResponse()
        if found.kvs:
            return (await replay(self._reads, ops[0], markers[0], found.kvs[0]),)
        if refusal.is_repeated:
            raise _in_doubt(refusal)
        if refusal.says(*errors.TOO_LARGE) or (refusal.says(errors.NO_SPACE) and not _puts(ops[0])):
            raise NotSupported(_NO_ROOM)
        raise refusal

    async def _transact(
        self, ops: Sequence[Op], markers: Sequence[Marker], lease: int, permit: Permit
    ) -> Sequence[Any]:
        cluster = self._cluster
        first = ops[0]
        txn = first if isinstance(first, Txn) else Txn((), tuple(ops))
        # Leave assignments to etcd: only its newer releases refuse them while they are full.
        if self._health.is_full and txn.label != ASSIGNMENT and _puts(txn):
            await self._health.refuse_if_full()
        request = cluster.names.txn(txn)
        is_nested = bool(txn.compares or txn.otherwise)
        if markers:
            request = _marked(request, markers, lease)
        while True:
            checked_at = permit.renew()
            guarded = self._guarded(request, is_nested, checked_at, markers)
            response = await self._send(guarded, bool(markers))
            revision = cluster.note(response)
            if response.succeeded:
                break
            tokens, *marks = (each.response_range.kvs for each in response.responses)
            cluster.load_tokens(tokens, revision)
            if any(marks):
                if len(ops) > 1:
                    raise Repeated
                permit.renew()
                return (await replay(self._reads, first, markers[0], marks[0][0]),)
        if cluster.access.revision == checked_at and not _changes(txn, SYSTEM):
            cluster.tokens_valid_at = max(cluster.tokens_valid_at, revision)
        elif _changes(txn, AUTH):
            # This write changed the access tokens, so reload them before responding.  Otherwise a
            # client that has just created the first token could use it before this process knows
            # that tokens exist.
            with suppress(UringError):
                await cluster.catch_up()
        if is_nested:
            response = response.responses[0].response_txn
        result = cluster.names.txn_result(txn, response, revision)
        return (result,) if txn is first else result.results

    async def _send(self, request: m.TxnRequest, has_markers: bool) -> m.TxnResponse:
        """Send a transaction to etcd.

        Without idempotency markers, a transaction whose outcome is unknown is not retried, and
        Refusal is raised only if the transaction certainly had no effect.
        """
        cluster = self._cluster
        before = cluster.header.revision
        try:
            return await cluster.channel.call(methods.TXN, request, repeatable=has_markers)
        except Refusal as refusal:
            if not refusal.says(errors.NO_SPACE):
                raise
            self._health.is_full = True
            if has_markers or await self._is_unchanged_since(before):
                raise
            raise errors.full_in_doubt(refusal) from None

    async def _is_unchanged_since(self, revision: int) -> bool:
        try:
            return (await self._cluster.read_tokens()).revision == revision
        except UringError:
            return False

    def _guarded(
        self, request: Fields, is_nested: bool, checked_at: int, markers: Sequence[Marker]
    ) -> m.TxnRequest:
        """Wrap ``request`` in a transaction that checks the access tokens and idempotency markers.

        ``request`` runs only if the tokens are unchanged and none of the markers exists.  Otherwise
        the transaction reads the tokens and the markers, so that the caller can see which check
        failed.
        """
        names = self._cluster.names
        compares = [names.compare(Compare(AUTH, "mod", "=", checked_at))]
        otherwise = [names.op(Range(AUTH))]
        for marker in markers:
            compares.append(marker.is_absent())
            otherwise.append({"request_range": marker.read()})
        then = [{"request_txn": request}] if is_nested else request["success"]
        return m.TxnRequest(compare=compares, success=then, failure=otherwise)


def _marked(request: Fields, markers: Sequence[Marker], lease: int) -> Fields:
    """Extend ``request`` to store idempotency markers, which record the branch that it takes."""
    success = [*request["success"], *(each.store(True, lease) for each in markers)]
    failure = request["failure"]
    if request["compare"]:
        failure = [*failure, *(each.store(False, lease) for each in markers)]
    return request | {"success": success, "failure": failure}


def _puts(op: Op) -> bool:
    if isinstance(op, Txn):
        return any(map(_puts, (*op.then, *op.otherwise)))
    return isinstance(op, Put)


def _changes(op: Op, prefix: bytes) -> bool:
    if isinstance(op, Txn):
        return any(_changes(each, prefix) for each in (*op.then, *op.otherwise))
    return op.key.startswith(prefix) and not isinstance(op, Range)


def _in_doubt(refusal: Refusal) -> OutcomeUnknown:
    return OutcomeUnknown(f"an earlier attempt may have taken effect; the last one: {refusal}")


def _size(command: Command) -> int:
    """Return the size in bytes of a command that can be batched, and 0 for any other command."""
    if isinstance(command, Put) and command.value is not None and not command.lease:
        return len(command.key) + len(command.value)
    return len(command.key) if isinstance(command, DeleteRange) and not command.end else 0


def batches(commands: Sequence[Command]) -> Iterator[Sequence[Command]]:
    """Group ``commands`` in order, combining writes to different keys into one transaction.

    Puts with a lease are never combined, because they may create lock keys.  A lock's waiters are
    ordered by their keys' revisions, and all keys in one transaction get the same revision.
    """
    batch: dict[bytes, Command] = {}
    left = BYTES_MAX
    has_markers = False
    for command in commands:
        change = command.command if isinstance(command, Once) else command
        size = _size(change)
        key = change.key if isinstance(change, Put | DeleteRange) else b""
        left -= size
        is_full = len(batch) == CHANGES_MAX or left < 0
        # Do not mix writes with and without idempotency markers.  After a lost response, a batch
        # can be retried only if all of its writes have markers.
        fits = size and key not in batch and has_markers == (change is not command)
        has_markers = change is not command
        if batch and (is_full or not fits):
            yield tuple(batch.values())
            batch = {}
            left = BYTES_MAX - size
        if size:
            batch[key] = command
        else:
            yield (command,)
    if batch:
        yield tuple(batch.values())


@define
class Ordering:
    """Runs related writes one at a time, because concurrent etcd calls can overtake each other."""

    _clock: Any
    _locks: WeakValueDictionary[object, DeferredLock] = field(
        factory=WeakValueDictionary, init=False
    )
    """A lock per key, lease and client.  A lock exists only while a write holds or awaits it."""

    async def run[T](
        self, commands: Sequence[Command], client: object, work: Callable[[], Awaitable[T]]
    ) -> T:
        """Run ``work`` after all earlier writes to the same keys, and return its result.

        Unless ``client`` is None, also wait for that client's earlier writes.  Lease renewals never
        wait.
        """
        names: set[object] = {name for command in commands for name in _names(command)}
        if client is not None and not all(isinstance(each, KeepAlive) for each in commands):
            names.add(client)
        locks = [self._locks.setdefault(name, DeferredLock()) for name in names]
        for turn in [lock.acquire() for lock in locks]:
            await turn
        try:
            return await work()
        finally:
            if any(lock.waiting for lock in locks):
                # Release the locks in the next reactor iteration.  Releasing runs the next waiting
                # write synchronously, so a long queue of writes that fail immediately could
                # overflow the stack.
                self._clock.callLater(0, _release, locks)
            else:
                _release(locks)


def _names(command: Command) -> list[bytes]:
    """Return the names of the ``Ordering`` locks for ``command``: its keys, or its lease ID.

    Lease IDs are written in decimal.  They cannot collide with keys, which never start with a
    digit.
    """
    if isinstance(command, Revoke):
        return [b"%d" % command.lease]
    if isinstance(command, Grant) and command.id:
        return [b"%d" % command.id]
    return [name for name, _ in needed(command).ranges]


def _release(locks: Iterable[DeferredLock]) -> None:
    for lock in locks:
        lock.release()
