"""Grants and reads leases in batches, to save requests."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from attrs import define, field

from uring.client.base import BaseClient
from uring.errors import NotFound, UringError

_REMEMBERED_MAX = 10_000


@define
class BulkLeases:
    """Grants leases and reads their TTLs in batches.

    Each method sends a single batch, so callers must not pass more items than fit in a batch.
    """

    _client: BaseClient
    _ttls: dict[int, float] = field(factory=dict, init=False)

    async def grant(self, ttls: Iterable[float]) -> dict[float, int]:
        """Grant one lease per distinct TTL, and return the lease IDs by TTL."""
        leases = {}
        for ttl, data in (await self._ask("Grant", "ttl", ttls)).items():
            leases[ttl] = await self._client.grant(ttl) if data is None else int(data["id"])
        return leases

    async def ttls(self, leases: Iterable[int]) -> dict[int, float]:
        """Return the TTL of each lease, omitting leases that no longer exist."""
        wanted = [lease for lease in leases if lease]
        if len(self._ttls) > _REMEMBERED_MAX:
            self._ttls.clear()
        unknown = (lease for lease in wanted if lease not in self._ttls)
        for lease, data in (await self._ask("Lease", "lease", unknown)).items():
            with suppress(NotFound):
                ttl = await self._client.lease_ttl(lease) if data is None else float(data["ttl"])
                self._ttls[lease] = ttl
        return {lease: self._ttls[lease] for lease in wanted if lease in self._ttls}

    async def _ask(self, command: str, name: str, values: Iterable[Any]) -> dict[Any, Any]:
        """Run ``command`` for each value in one batch, and return a dictionary {value: result}.

        A result is None if the command failed or was not sent.  The caller must then send that
        command individually, so that the client retries it or raises a specific error.
        """
        results = dict.fromkeys(values)
        if len(results) > 1:
            with suppress(UringError):
                replies = await self._client.batch([(command, {name: each}) for each in results])
                for value, reply in zip(list(results), replies, strict=True):
                    results[value] = reply.data if reply.code in (200, 201) else None
        return results
