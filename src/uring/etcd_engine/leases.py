"""Lease operations, implemented with etcd's leases.

etcd supports only TTLs of whole seconds.  Other programs may have leases in the same etcd cluster,
so a lease with keys outside uring's prefix is treated as nonexistent.
"""

import os

from attrs import define, field
from twisted.internet.defer import Deferred, FirstError, gatherResults

from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.messages import signed, unsigned
from uring.core.keyspace.commands import GetLeases, Grant, Lease, LeaseHolder, LeaseHolders, Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.limits import LEASE_KEYS_MAX, LEASE_KEYS_SHOWN
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.recipes.locks import new_lease_id
from uring.errors import Unavailable, UringError
from uring.etcd_engine.cluster import Cluster, Permit
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.channel import ATTEMPT_SECONDS
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.idempotency import is_marker_lease
from uring.etcd_engine.reads import PAGE_BYTES, Reads

LEASES_READ_MAX = 127 // LEASE_KEYS_SHOWN
"""The maximum number of leases per page of a listing.

The limit lets one etcd transaction (127 operations) read the keys of all leases on the page.
"""
SCAN_KEYS = 2000
KNOWN_MAX = 20_000
RENEWALS_MAX = 4
"""The maximum number of attempts to renew a lease while etcd's leader keeps changing."""
RENEWAL_SECONDS_MIN = 0.5
"""A renewal attempt times out after a fifth of the TTL, but no sooner than this many seconds."""


@define(eq=False)
class Leases:
    """Lease operations.  All methods are safe to retry.

    They raise Refusal if etcd rejects a request, and UringError if etcd cannot serve it.
    """

    _cluster: Cluster
    _reads: Reads
    _known: dict[int, int] = field(factory=dict, init=False)
    """The TTL in milliseconds of each lease that is known to be uring's, cached by lease ID."""

    async def grant(self, command: Grant) -> Lease:
        # Choose the ID here instead of letting etcd choose.  etcd's 63-bit IDs would lose precision
        # as numbers in JavaScript clients.
        lease = command.id or new_lease_id(os.urandom)
        seconds = -(-command.ttl_ms // 1000)
        request = m.LeaseGrantRequest(TTL=seconds, ID=signed(lease))
        health = self._reads.health
        if health.is_full:
            await health.refuse_if_full()
        try:
            seconds = (
                await self._cluster.channel.call(methods.GRANT, request, repeatable=True)
            ).TTL
        except Refusal as refusal:
            if refusal.says(errors.NO_SPACE):
                health.is_full = True
                if await self._may_exist(lease):
                    raise errors.full_in_doubt(refusal) from None
            if not (refusal.is_repeated and refusal.says(errors.LEASE_EXISTS)):
                raise
        return self._remember(Lease(lease, seconds * 1000, True))

    async def _may_exist(self, lease: int) -> bool:
        try:
            return (await self.read(lease))[0].alive
        except Refusal, UringError:
            return True

    async def keep_alive(self, lease: int) -> Lease:
        """Renew a lease, and verify that the member that renewed it was really etcd's leader.

        Renewals do not go through etcd's log.  Before etcd 3.4.31 and 3.5.13, a leader that was
        paused or partitioned still confirms renewals, while the other members let the lease expire.
        To rule that out, each renewal is followed by a linearizable read, which must report the
        same term.

        If the lease is not found, the renewal is retried once, because a lagging leader may not
        have applied a recent grant yet.  The linearizable read in between makes it catch up.
        """
        ttl_ms = self._known.get(lease) or (await self.read(lease))[0].ttl_ms
        cluster = self._cluster
        request = m.LeaseRequest(ID=signed(lease))
        was_missing = False
        seconds = ATTEMPT_SECONDS
        if len(cluster.channel.endpoints) > 1:
            seconds = min(seconds, max(RENEWAL_SECONDS_MIN, ttl_ms / 5000))
        for _ in range(RENEWALS_MAX if ttl_ms else 0):
            kept = await cluster.channel.call(
                methods.KEEP_ALIVE, request, repeatable=True, attempt_seconds=seconds
            )
            header = await cluster.read_tokens(attempt_seconds=seconds)
            if kept.header.raft_term != header.raft_term:
                continue
            if kept.TTL > 0:
                return Lease(lease, kept.TTL * 1000, True)
            if was_missing:
                ttl_ms = 0
                break
            was_missing = True
        if ttl_ms:
            raise Unavailable("the leader of etcd keeps changing; renew the lease again")
        self._known.pop(lease, None)
        return Lease(lease, 0, False)

    async def revoke(self, lease: int) -> Lease:
        ttl_ms = self._known.get(lease) or (await self.read(lease))[0].ttl_ms
        if ttl_ms:
            try:
                request = m.LeaseRequest(ID=signed(lease))
                self._cluster.note(
                    await self._cluster.channel.call(methods.REVOKE, request, repeatable=True)
                )
            except Refusal as refusal:
                if not refusal.says(errors.LEASE_NOT_FOUND):
                    raise
                ttl_ms = ttl_ms if refusal.is_repeated else 0
        self._known.pop(lease, None)
        return Lease(lease, ttl_ms, False, revision=self._cluster.header.revision)

    async def read(
        self, lease: int, limit: int = LEASE_KEYS_MAX, is_caught_up: bool = False
    ) -> tuple[Lease, list[bytes]]:
        """Return a lease and the names of its keys.  With a ``limit`` of 0, they may be omitted."""
        # etcd looks up leases in the member's memory, which may be out of date.  A linearizable
        # read first makes the member catch up.
        if not is_caught_up:
            await self._cluster.catch_up()
        # Only its keys show whether an unknown lease is uring's.
        return await self._read(lease, with_keys=bool(limit) or lease not in self._known)

    async def page(self, query: GetLeases, permit: Permit) -> LeaseHolders:
        await self._cluster.catch_up()
        ids = await self._all_ids()
        following = sorted(each for each in ids if query.after < each and not is_marker_lease(each))
        wanted = following[: min(query.count, LEASES_READ_MAX)]
        reading = [Deferred.fromCoroutine(self._read(each)) for each in wanted]
        try:
            found = await gatherResults(reading, consumeErrors=True)
        except FirstError as error:
            error.subFailure.raiseException()
        alive = [(lease, names) for lease, names in found if lease.alive]
        shown = [Range(name) for _, names in alive for name in names[:LEASE_KEYS_SHOWN]]
        answers = await self._reads.ranges(shown, permit) if shown else ()
        items = {item.name: item for answer in answers for item in answer.items}
        holders = (
            LeaseHolder(
                lease,
                tuple(items[name] for name in names[:LEASE_KEYS_SHOWN] if name in items),
                len(names),
            )
            for lease, names in alive
        )
        return LeaseHolders(tuple(holders), wanted[-1] if len(wanted) < len(following) else 0)

    async def _all_ids(self) -> set[int]:
        try:
            response = await self._cluster.channel.call(methods.LEASES, m.Empty())
            return {unsigned(each.ID) for each in response.leases}
        except Refusal as refusal:
            if not refusal.says(errors.PERMISSION_DENIED):
                raise
        # Newer etcd releases refuse to list leases unless the user can read all their keys.
        # Collect the lease IDs from uring's own keys instead.
        ids = set()
        for space in (CLIENT, SYSTEM):
            start = space
            while start:
                # Read the values too, because etcd 3.7 omits leases from keys-only reads.
                page = await self._reads.range(
                    Range(start, after(space), SCAN_KEYS, size=PAGE_BYTES)
                )
                ids |= {item.lease for item in page.items}
                start = page.items[-1].name + b"\0" if page.more else b""
        return ids

    async def _read(self, lease: int, with_keys: bool = True) -> tuple[Lease, list[bytes]]:
        names = self._cluster.names
        missing = (Lease(lease, 0, False), list[bytes]())
        request = m.LeaseTimeToLiveRequest(ID=signed(lease), keys=with_keys)
        try:
            found = await self._cluster.channel.call(methods.TIME_TO_LIVE, request)
        except Refusal as refusal:
            if not refusal.says(errors.PERMISSION_DENIED, errors.LEASE_NOT_FOUND):
                raise
            return missing
        # Use the granted TTL to detect a missing lease.  The remaining TTL is unsuitable, because
        # it is rounded down to 0 during a live lease's last second.
        if found.grantedTTL <= 0 or is_marker_lease(lease) or not all(map(names.owns, found.keys)):
            return missing
        alive = Lease(lease, found.grantedTTL * 1000, True)
        return self._remember(alive) if found.keys else alive, sorted(map(names.name, found.keys))

    def forget(self) -> None:
        self._known.clear()

    def _remember(self, lease: Lease) -> Lease:
        if len(self._known) >= KNOWN_MAX:
            # Clearing the whole cache is fine: most of its leases have expired by now, and the live
            # leases are read again when needed.
            self._known.clear()
        self._known[lease.id] = lease.ttl_ms
        return lease
