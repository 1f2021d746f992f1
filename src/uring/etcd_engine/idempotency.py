"""Applies a write with an idempotency key at most once, by storing a marker key in etcd.

The write's transaction checks that its marker, ``PREFIX/once/KEY``, does not exist yet, and creates
it.  The marker's value is a hash of the command, plus the branch that the transaction took.
Markers are attached to leases, and expire with them.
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
"""The minimum lifetime of a marker, in seconds.  The maximum is twice as long."""
LEASE_MARKERS = 64
"""The number of markers after which a new lease is granted.

For each put by a non-root user, etcd checks the permissions of all keys on the lease, so leases
must stay small.
"""
_LEASE_IDS = 0x7572 << 48
"""The high bits ("ur" in ASCII) of marker lease IDs, by which lease listings filter them out."""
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
        """Return whether the recorded transaction succeeded, or None if it was another command."""
        return stored.value.endswith(b"+") if stored.value[:-1] == self.digest else None


@define(eq=False)
class MarkerLeases:
    """Grants the leases for this process's markers.  They are replaced, and never renewed."""

    _channel: Channel
    _runtime: Runtime
    _keep_seconds: float = KEEP_SECONDS
    _lease: int = field(default=0, init=False)
    _usable_until: float = field(default=float("-inf"), init=False)
    _markers: int = field(default=0, init=False)
    _granting: Task[None] | None = field(default=None, init=False)

    async def take(self, count: int) -> int:
        """Return the lease to attach ``count`` new markers to.  Raises Refusal and UringError."""
        while self._runtime.seconds() >= self._usable_until:
            granting = self._grant_soon()
            await granting.wait()
            granting.result()
        lease = self._lease
        self._markers += count
        if self._markers >= LEASE_MARKERS:
            # Grant the next lease in the background, so that no write has to wait for it.
            self._grant_soon()
        return lease

    async def drop_if_ended(self, lease: int) -> bool:
        """Return whether ``lease`` has been revoked, and if so, stop using it for new markers."""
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
                # Drop ``is_repeated``: it describes the grant, and the caller's write has not been
                # sent.
                raise Refusal(str(refusal)) from None
        except OutcomeUnknown as error:
            raise Unavailable(f"etcd has not granted a lease in time: {error}") from None
        self._lease = lease
        self._markers = 0
        self._usable_until = sent_at + self._keep_seconds


async def replay(reads: Reads, command: Op, marker: Marker, stored: m.KeyValue) -> Any:
    """Reconstruct the result that ``command`` had when it stored the marker.  Raises UringError.

    The marker cannot hold the result, because an etcd transaction cannot copy values.  But the
    marker has the write's revision, so the previous values can be read from etcd's history.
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
    except (Refusal, UringError):  # The usual cause is that etcd has compacted the revision.
        if not all(isinstance(op, Put) for op in ops):
            raise OutcomeUnknown(_UNKNOWN) from None
        known = whole([PutResult(revision, None) for _ in ops])
        return Forgotten(OutcomeUnknown.code, _UNKNOWN, known)


async def _result(reads: Reads, op: Op, earlier: Sequence[Op], revision: int) -> OpResult:
    """Reconstruct the result of ``op``, which followed the ``earlier`` operations of its branch."""
    if isinstance(op, Txn):
        # The marker does not record which branch a nested transaction took.
        raise OutcomeUnknown(_UNKNOWN)
    query = op if isinstance(op, Range) else Range(op.key, b"" if isinstance(op, Put) else op.end)
    changes = [each for each in earlier if isinstance(each, Put | DeleteRange)]
    is_changed = any(_overlap(each, query) for each in changes)
    if is_changed and query.end:
        # The range was read midway through the transaction, and no revision has that state.
        raise OutcomeUnknown(_UNKNOWN)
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
