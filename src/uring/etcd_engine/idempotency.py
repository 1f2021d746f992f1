"""Markers, by which a write with an idempotency key is applied once.

A write stores its marker, ``PREFIX/once/KEY``, in the same transaction, and compares that there is
none yet.  The value has a hash of the command, and says which branch was taken.  Markers expire
with their leases.
"""

from __future__ import annotations

import hashlib
import math
import os
from collections.abc import Sequence
from typing import Any

import msgspec
from attrs import define, field, frozen
from msgspec.structs import replace

from uring.core.engine.callbacks import Forgotten
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import (
    DeleteRange,
    DeleteResult,
    Once,
    Op,
    OpResult,
    Put,
    PutResult,
    Range,
    Txn,
    TxnResult,
)
from uring.errors import IdempotencyKeyReused, OutcomeUnknown, Unavailable, UringError
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.reads import Reads
from uring.etcd_engine.translation import Translation
from uring.utils.runtime.base import Runtime, Task

KEEP_SECONDS = 60.0
"""A marker lasts for at least this time, and for at most twice as long."""
LEASE_MARKERS = 64
"""The markers after which another lease is granted.  For each put of a user who is not root, etcd
checks the permissions for all keys of the lease."""
_LEASE_IDS = 0x7572 << 48
"""The IDs of these leases begin with "ur", so that lists of leases can leave them out."""
_ENCODER = msgspec.msgpack.Encoder()
_UNKNOWN = (
    "a request with this idempotency key was applied, but its result is not kept; read the keys"
)


def is_marker_lease(lease: int) -> bool:
    return lease >> 48 == _LEASE_IDS >> 48


@frozen
class Marker:
    key: bytes
    digest: bytes

    @classmethod
    def of(cls, names: Translation, command: Once) -> Marker:
        digest = hashlib.blake2b(_ENCODER.encode(command.command), digest_size=16).digest()
        return cls(names.prefix + b"once/" + command.key.encode("utf-8", "surrogatepass"), digest)

    def is_absent(self) -> m.Compare:
        return m.Compare("EQUAL", "CREATE", self.key)

    def read(self) -> m.RangeRequest:
        return m.RangeRequest(self.key)

    def store(self, has_succeeded: bool, lease: int) -> m.RequestOp:
        value = self.digest + (b"+" if has_succeeded else b"-")
        return m.RequestOp(request_put=m.PutRequest(self.key, value, lease))

    def has_succeeded(self, stored: m.KeyValue) -> bool | None:
        """Return whether the comparisons held; None if ``stored`` is for another command."""
        return stored.value.endswith(b"+") if stored.value[:-1] == self.digest else None


@define(eq=False)
class MarkerLeases:
    """The leases of the markers of this process, which are never renewed."""

    _channel: Channel
    _runtime: Runtime
    _keep_seconds: float = KEEP_SECONDS
    _lease: int = field(default=0, init=False)
    _usable_until: float = field(default=float("-inf"), init=False)
    _markers: int = field(default=0, init=False)
    _granting: Task[None] | None = field(default=None, init=False)

    async def take(self, count: int) -> int:
        """Return the lease for ``count`` more markers.  Raises Refusal and UringError."""
        while self._runtime.seconds() >= self._usable_until:
            granting = self._grant_soon()
            await granting.wait()
            granting.result()
        lease = self._lease
        self._markers += count
        if self._markers >= LEASE_MARKERS:
            self._grant_soon()  # no write waits for it
        return lease

    async def drop_if_ended(self, lease: int) -> bool:
        """Tell whether somebody has revoked a lease, and use another one then."""
        found = await self._channel.call(methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(lease))
        if not found.grantedTTL and lease == self._lease:
            self._usable_until = float("-inf")
        return not found.grantedTTL

    def _grant_soon(self) -> Task[None]:
        if self._granting is None or self._granting.is_done:
            self._granting = self._runtime.start(self._grant())
        return self._granting

    async def _grant(self) -> None:
        lease = _LEASE_IDS | int.from_bytes(os.urandom(6))
        sent_at = self._runtime.seconds()
        request = m.LeaseGrantRequest(math.ceil(2 * self._keep_seconds), lease)
        try:
            await self._channel.call(methods.GRANT, request, repeatable=True)
        except Refusal as refusal:
            if not refusal.says(errors.LEASE_EXISTS):
                raise Refusal(str(refusal)) from None  # no write is in doubt
        except OutcomeUnknown as error:
            raise Unavailable(f"etcd has not granted a lease in time: {error}") from None
        self._lease = lease
        self._markers = 0
        self._usable_until = sent_at + self._keep_seconds


async def replay(reads: Reads, command: Op, marker: Marker, stored: m.KeyValue) -> Any:
    """Return the result that ``command`` had when it stored the marker.  Raises UringError.

    etcd cannot store it in the marker, because a transaction cannot copy values.  But the marker
    has the revision of the write, and the history has the keys as they were before it.
    """
    has_succeeded = marker.has_succeeded(stored)
    revision = stored.mod_revision
    if has_succeeded is None:
        raise IdempotencyKeyReused("the idempotency key was used for another request")
    ops: Sequence[Op] = (command,)
    if isinstance(command, Txn):
        ops = command.then if has_succeeded else command.otherwise

    def whole(results: Sequence[OpResult]) -> OpResult:
        is_txn = isinstance(command, Txn)
        return TxnResult(revision, has_succeeded, tuple(results)) if is_txn else results[0]

    try:
        return whole([await _result(reads, op, ops[:n], revision) for n, op in enumerate(ops)])
    except (Refusal, UringError):  # usually, etcd has compacted the revision
        if not all(isinstance(op, Put) for op in ops):
            raise OutcomeUnknown(_UNKNOWN) from None
        known = whole([PutResult(revision, None) for _ in ops])
        return Forgotten(OutcomeUnknown.code, _UNKNOWN, known)


async def _result(reads: Reads, op: Op, earlier: Sequence[Op], revision: int) -> OpResult:
    """Return the result of an operation that came after the ``earlier`` ones of its branch."""
    if isinstance(op, Txn):
        raise OutcomeUnknown(_UNKNOWN)  # the marker does not have its branch
    query = op if isinstance(op, Range) else Range(op.key, b"" if isinstance(op, Put) else op.end)
    changes = [each for each in earlier if isinstance(each, Put | DeleteRange)]
    is_changed = any(_overlap(each, query) for each in changes)
    if is_changed and query.end:
        raise OutcomeUnknown(_UNKNOWN)  # no revision has the state in the middle of a transaction
    at = query.revision or (revision if is_changed else revision - 1)
    found = await reads.range(replace(query, revision=at))
    if isinstance(op, Put):
        return PutResult(revision, found.items[0] if found.items else None)
    if isinstance(op, DeleteRange):
        return DeleteResult(revision, found.items)
    return replace(found, revision=revision)


def _overlap(change: Put | DeleteRange, query: Range) -> bool:
    end = (change.end if isinstance(change, DeleteRange) else b"") or change.key + b"\0"
    return change.key < (query.end or query.key + b"\0") and query.key < end
