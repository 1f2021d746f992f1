"""Applies a write with an idempotency key at most once, by storing a marker key in etcd.

The write's transaction checks that its marker, ``PREFIX/once/KEY``, does not exist yet, and creates
the marker.  The marker's value is a hash of the command, plus the branch that the transaction took.
Markers are attached to leases, so etcd deletes them when the leases expire.
"""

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
from uring.core.etcd_protocol.encoding import Fields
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
"""The minimum lifetime of an idempotency marker, in seconds.  The maximum is twice as long."""
LEASE_MARKERS = 64
"""Once a lease has this many idempotency markers attached, a new lease is used.

Leases must stay small because, for each put by a non-root user, etcd checks the permissions of all
keys on the lease.
"""
_LEASE_IDS = 0x7572 << 48
"""The ID prefix ("ur" in ASCII) of the leases for idempotency markers.

Lease listings use the prefix to hide these internal leases.
"""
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

    def is_absent(self) -> Fields:
        return {"result": "EQUAL", "target": "CREATE", "key": self.key}

    def read(self) -> m.RangeRequest:
        return m.RangeRequest(key=self.key)

    def store(self, has_succeeded: bool, lease: int) -> Fields:
        value = self.digest + (b"+" if has_succeeded else b"-")
        return {"request_put": {"key": self.key, "value": value, "lease": lease}}

    def has_succeeded(self, stored: m.KeyValue) -> bool | None:
        """Return whether the transaction that stored this marker succeeded.

        Return None if a different command stored the marker, which means that the key was reused.
        """
        return stored.value.endswith(b"+") if stored.value[:-1] == self.digest else None


@define(eq=False)
class MarkerLeases:
    """Grants the leases to which this process attaches its idempotency markers.

    A lease is never renewed.  When it is too old or too full, a new lease replaces it.
    """

    _channel: Channel
    _runtime: Runtime
    _keep_seconds: float = KEEP_SECONDS
    _lease: int = field(default=0, init=False)
    _usable_until: float = field(default=float("-inf"), init=False)
    _markers: int = field(default=0, init=False)
    _granting: Task[None] | None = field(default=None, init=False)

    async def take(self, count: int) -> int:
        """Return a lease for ``count`` new idempotency markers, granting one if needed.

        Raise Refusal or UringError if the grant fails.
        """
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
        found = await self._channel.call(methods.TIME_TO_LIVE, m.LeaseTimeToLiveRequest(ID=lease))
        if not found.grantedTTL and lease == self._lease:
            self._usable_until = float("-inf")
        return not found.grantedTTL

    def forget(self) -> None:
        self._usable_until = float("-inf")

    def _grant_soon(self) -> Task[None]:
        if self._granting is None or self._granting.is_done:
            self._granting = self._runtime.start(self._grant())
        return self._granting

    async def _grant(self) -> None:
        lease = _LEASE_IDS | int.from_bytes(os.urandom(6))
        sent_at = self._runtime.seconds()
        request = m.LeaseGrantRequest(TTL=math.ceil(2 * self._keep_seconds), ID=lease)
        try:
            await self._channel.call(methods.GRANT, request, repeatable=True)
        except Refusal as refusal:
            if not refusal.says(errors.LEASE_EXISTS):
                # Replace the Refusal with one whose ``is_repeated`` is False.  The caller would
                # take that flag to mean that its own write may have been applied, but that write
                # has not been sent yet.
                raise Refusal(str(refusal)) from None
        except OutcomeUnknown as error:
            raise Unavailable(f"etcd has not granted a lease in time: {error}") from None
        self._lease = lease
        self._markers = 0
        self._usable_until = sent_at + self._keep_seconds


async def replay(reads: Reads, command: Op, marker: Marker, stored: m.KeyValue) -> Any:
    """Return the original result of a retried ``command``, whose idempotency marker exists.

    The marker does not contain the result, because an etcd transaction cannot copy values into
    another key.  Instead, the result is rebuilt by reading etcd's history at the marker's revision.
    Raise IdempotencyKeyReused if another command stored the marker, and OutcomeUnknown if the
    result cannot be rebuilt.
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
    except Refusal, UringError:  # The usual cause is that etcd has compacted the revision.
        if not all(isinstance(op, Put) for op in ops):
            raise OutcomeUnknown(_UNKNOWN) from None
        known = whole([PutResult(revision, None) for _ in ops])
        return Forgotten(OutcomeUnknown.code, _UNKNOWN, known)


async def _result(reads: Reads, op: Op, earlier: Sequence[Op], revision: int) -> OpResult:
    """Rebuild the result of ``op``.  ``earlier`` holds the transaction's preceding operations."""
    if isinstance(op, Txn):
        # The result is unknown, as the marker does not record a nested transaction's branch.
        raise OutcomeUnknown(_UNKNOWN)
    query = op if isinstance(op, Range) else Range(op.key, b"" if isinstance(op, Put) else op.end)
    changes = [each for each in earlier if isinstance(each, Put | DeleteRange)]
    is_changed = any(_overlap(each, query) for each in changes)
    if is_changed and query.end:
        # An earlier operation of the same transaction changed this range.  ``op`` may thus have
        # seen an intermediate state, which no revision in etcd's history shows.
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
