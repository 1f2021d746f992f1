"""etcd's Lease service."""

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.messages import signed, unsigned
from uring.core.keyspace.commands import GetLease, GetLeases, Grant, KeepAlive, Revoke
from uring.core.keyspace.limits import LEASE_TTL_MS_MAX, LEASES_SHOWN
from uring.core.keyspace.records import CLIENT
from uring.errors import Conflict
from uring.server.api.etcd import errors
from uring.server.api.etcd.large_responses import LargeResponse
from uring.server.api.etcd.response_header import header

TTL_MIN = 2
"""The minimum lease TTL in seconds.  As in etcd, a shorter TTL is raised to this value."""


async def grant(engine: Engine, request: m.LeaseGrantRequest) -> m.LeaseGrantResponse:
    seconds = max(TTL_MIN, request.TTL)
    if seconds * 1000 > LEASE_TTL_MS_MAX:
        raise errors.TTL_TOO_LARGE
    try:
        (lease,) = await write(engine, Grant(seconds * 1000, unsigned(request.ID)))
    except Conflict:
        ((existing, _),) = await read(engine, GetLease(unsigned(request.ID)))
        if existing.alive:
            raise errors.LEASE_EXISTS from None
        raise
    return m.LeaseGrantResponse(header=header(engine), ID=signed(lease.id), TTL=seconds)


async def revoke(engine: Engine, request: m.LeaseRequest) -> m.Response:
    (lease,) = await write(engine, Revoke(unsigned(request.ID)))
    if not lease.ttl_ms:
        raise errors.LEASE_NOT_FOUND
    return m.Response(header=header(engine, lease.revision))


async def keep_alive(engine: Engine, request: m.LeaseRequest) -> m.LeaseKeepAliveResponse:
    """Renew a lease.  The response's TTL is 0 if the lease doesn't exist."""
    (lease,) = await write(engine, KeepAlive(unsigned(request.ID)))
    return m.LeaseKeepAliveResponse(header=header(engine), ID=request.ID, TTL=lease.ttl_ms // 1000)


async def time_to_live(
    engine: Engine, request: m.LeaseTimeToLiveRequest
) -> m.LeaseTimeToLiveResponse:
    left = await engine.lease_seconds_left(unsigned(request.ID))
    ((lease, names),) = await read(engine, GetLease(unsigned(request.ID)))
    if not lease.alive:
        return m.LeaseTimeToLiveResponse(header=header(engine), ID=request.ID, TTL=-1)
    granted = lease.ttl_ms // 1000
    seconds = granted if left is None else min(granted, int(left))
    keys = tuple(name[1:] for name in names if name[:1] == CLIENT) if request.keys else ()
    return m.LeaseTimeToLiveResponse(
        header=header(engine), ID=request.ID, TTL=seconds, grantedTTL=granted, keys=keys
    )


async def leases(engine: Engine, request: m.Empty) -> LargeResponse:
    found = list[int]()
    last = 0
    while True:
        (page,) = await read(engine, GetLeases(last, LEASES_SHOWN))
        found += [signed(holder.lease.id) for holder in page.items]
        if not page.last:
            fields = {"header": header(engine), "leases": ({"ID": each} for each in found)}
            return LargeResponse(m.LeaseLeasesResponse, fields)
        last = page.last
