"""Creates and reads many leases with few requests."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from attrs import define, field

from uring.client.base import BaseClient
from uring.errors import NotFound, UringError

_REMEMBERED_MAX = 10_000


@define
class BulkLeases:
    """The leases of one call must fit into one list of commands."""

    _client: BaseClient
    _ttls: dict[int, float] = field(factory=dict, init=False)

    async def grant(self, ttls: Iterable[float]) -> dict[float, int]:
        """Return a new lease for each different TTL."""
        leases = {}
        for ttl, data in (await self._ask("Grant", "ttl", ttls)).items():
            leases[ttl] = await self._client.grant(ttl) if data is None else int(data["id"])
        return leases

    async def ttls(self, leases: Iterable[int]) -> dict[int, float]:
        """Return the TTLs of the leases that have not ended."""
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
        """Return the result of a command for each value; None where it must be sent alone.

        Unlike a list, a single command is repeated after a failure, and has an error of its own.
        """
        results = dict.fromkeys(values)
        if len(results) > 1:
            with suppress(UringError):
                replies = await self._client.batch([(command, {name: each}) for each in results])
                for value, reply in zip(list(results), replies, strict=True):
                    results[value] = reply.data if reply.code in (200, 201) else None
        return results
