"""Counts the keys of a router's workers by their leases, without reading the keys' records.

Besides those records, a lease has the worker's own key, and usually its report.
"""

from collections.abc import Sequence

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import GetLease, GetLeases, Range
from uring.core.keyspace.records import CLIENT
from uring.core.recipes import routers
from uring.errors import Forbidden
from uring.utils.batching import slices

_LEASES_PER_READ = 100


async def count_keys(
    engine: Engine, name: str, leases: Sequence[int], stale: bool
) -> dict[int, int]:
    """A lease is left out if it has ended, or has keys that the token may not read."""
    count = _count_in_etcd if engine.is_remote else _count_in_node
    return await count(engine, name, leases, stale)


async def _count_in_node(
    engine: Engine, name: str, leases: Sequence[int], stale: bool
) -> dict[int, int]:
    counts = {}
    for batch in slices(leases, _LEASES_PER_READ):
        # A listing has the count, and reads only a lease's first few keys.
        listings = [GetLeases(each - 1, 1) for each in batch]
        # Look for the reports at the same revision, because a worker can add one at any time.
        reports = [Range(_report_name(name, each), keys_only=True) for each in batch]
        try:
            pages = await read(engine, *listings, *reports, stale=stale)
        except Forbidden:  # the token covers only a part of the router
            continue
        for lease, listing, report in zip(batch, pages, pages[len(batch) :], strict=False):
            # If the lease has ended, the listing has the next one instead.
            if count := sum(each.key_count for each in listing.items if each.lease.id == lease):
                has_report = any(each.lease == lease for each in report.items)
                counts[lease] = _without_own_keys(count, has_report)
    return counts


async def _count_in_etcd(
    engine: Engine, name: str, leases: Sequence[int], stale: bool
) -> dict[int, int]:
    """etcd has no count, and cannot page its listing of leases."""
    counts = {}
    for lease in leases:
        try:
            ((_, names),) = await read(engine, GetLease(lease), stale=stale)
        except Forbidden:
            continue
        if names:
            counts[lease] = _without_own_keys(len(names), _report_name(name, lease) in names)
    return counts


def _without_own_keys(count: int, has_report: bool) -> int:
    return count - (2 if has_report else 1)


def _report_name(name: str, lease: int) -> bytes:
    return CLIENT + routers.report_key(routers.reports_prefix(name), lease).encode()
