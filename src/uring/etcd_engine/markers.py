"""Markers, by which a write with an idempotency key is applied once.

A write stores its marker, ``PREFIX/once/KEY``, in the same transaction, and compares that there is
none yet.  The value has a hash of the command, and says which branch was taken.  Markers expire
with their leases.
"""

from __future__ import annotations

import hashlib
import math
import os

import msgspec
from attrs import define, field, frozen

from uring.errors import OutcomeUnknown, Unavailable
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.translation import Translation
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import Once
from uring.runtime.base import Runtime, Task

KEEP_SECONDS = 60.0
"""A marker lasts for at least this time, and for at most twice as long."""
LEASE_MARKERS = 64
"""The markers after which another lease is granted.  For each put of a user who is not root, etcd
checks the permissions for all keys of the lease."""
_LEASE_IDS = 0x7572 << 48
"""The IDs of these leases begin with "ur", so that lists of leases can leave them out."""
_ENCODER = msgspec.msgpack.Encoder()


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
        lease, sent_at = _LEASE_IDS | int.from_bytes(os.urandom(6)), self._runtime.seconds()
        request = m.LeaseGrantRequest(math.ceil(2 * self._keep_seconds), lease)
        try:
            await self._channel.call(methods.GRANT, request, repeatable=True)
        except Refusal as refusal:
            if not refusal.says(errors.LEASE_EXISTS):
                raise Refusal(str(refusal)) from None  # no write is in doubt
        except OutcomeUnknown as error:
            raise Unavailable(f"etcd has not granted a lease in time: {error}") from None
        self._lease, self._markers = lease, 0
        self._usable_until = sent_at + self._keep_seconds
