"""Leases of etcd.

etcd knows whole seconds only, and assigns the IDs.  Other programs may have leases in the same
cluster: those with keys outside our prefix do not exist for our clients.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Protocol

from twisted.internet.defer import Deferred, gatherResults

from uring.engine.interface import Engine
from uring.engine.requests import read as read_keys
from uring.etcd_engine.translation import Translation
from uring.etcd_engine.transport import Calls, Refusal
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import (
    GetLease,
    GetLeases,
    Grant,
    KeepAlive,
    Lease,
    LeaseHolder,
    LeaseHolders,
    Range,
)
from uring.keyspace.limits import LEASE_KEYS_SHOWN
from uring.keyspace.records import KeyValue

LEASES_READ_MAX = 127 // LEASE_KEYS_SHOWN
"""Leases in one answer.  Their keys are read in one transaction, together with the tokens."""


class LeaseEngine(Engine, Protocol):
    """What leases need of the engine."""

    calls: Calls
    names: Translation


async def change(engine: LeaseEngine, command: Any) -> Lease:
    """Grant, renew or revoke a lease.  Repeating that has the same effect."""
    calls = engine.calls
    if isinstance(command, Grant):
        grant = m.LeaseGrantRequest(-(-command.ttl_ms // 1000), command.id)
        granted = await calls.call("lease/grant", grant, m.LeaseGrantResponse, again=True)
        return Lease(granted.ID, granted.TTL * 1000, True)
    request = m.LeaseRequest(command.lease)
    if isinstance(command, KeepAlive):
        kept = await calls.call("lease/keepalive", request, m.LeaseKeepAliveResponse, again=True)
        return Lease(command.lease, kept.TTL * 1000, kept.TTL > 0)
    await engine.catch_up()  # the tokens are not compared when etcd deletes the keys
    lease, _ = await _read(engine, command.lease)
    if lease.alive:
        with suppress(Refusal):  # it has just expired, or a lost attempt has revoked it
            await calls.call("lease/revoke", request, m.Response, again=True)
    return Lease(lease.id, lease.ttl_ms, False, revision=engine.position().revision)


async def read(engine: LeaseEngine, query: GetLease | GetLeases) -> Any:
    if isinstance(query, GetLease):
        return await _read(engine, query.lease)
    response = await engine.calls.call(
        "lease/leases", m.Empty(), m.LeaseLeasesResponse, is_read=True
    )
    following = sorted(each.ID for each in response.leases if query.after < each.ID)
    wanted = following[: min(query.count, LEASES_READ_MAX)]
    found = await gatherResults(
        [Deferred.fromCoroutine(_read(engine, each)) for each in wanted], consumeErrors=True
    )
    alive = [(lease, names) for lease, names in found if lease.alive]
    shown = [name for _, names in alive for name in names[:LEASE_KEYS_SHOWN]]
    answers = await read_keys(engine, *map(Range, shown)) if shown else ()
    items = {item.name: item for answer in answers for item in answer.items}
    holders = (
        LeaseHolder(lease, _present(items, names[:LEASE_KEYS_SHOWN]), len(names))
        for lease, names in alive
    )
    return LeaseHolders(tuple(holders), wanted[-1] if len(wanted) < len(following) else 0)


def _present(items: dict[bytes, KeyValue], names: list[bytes]) -> tuple[KeyValue, ...]:
    return tuple(items[name] for name in names if name in items)


async def _read(engine: LeaseEngine, lease: int) -> tuple[Lease, list[bytes]]:
    request = m.LeaseTimeToLiveRequest(lease, keys=True)
    found = await engine.calls.call(
        "lease/timetolive", request, m.LeaseTimeToLiveResponse, is_read=True
    )
    if found.TTL <= 0 or not all(map(engine.names.owns, found.keys)):
        return Lease(lease, 0, False), []
    return Lease(lease, found.grantedTTL * 1000, True), sorted(map(engine.names.name, found.keys))
