"""Elections: a lock whose holder publishes a value, such as its address."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING

from attrs import define, evolve, field, frozen

from uring.client.arguments import check_ttl
from uring.client.followed_keys import FollowedKeys
from uring.client.keyspace import Item, Value, put_op
from uring.client.lock_queue import check_name, is_lock_key, needs_lease, read_queue
from uring.client.locks import Lock

if TYPE_CHECKING:
    from uring.client.base import BaseClient


@frozen
class Leader:
    """The leader of an election; ``revision`` is that of its last proclamation."""

    value: Value
    token: int
    revision: int
    key: str


class Leadership(Lock):
    """One candidacy: a :class:`uring.client.Lock` that can proclaim values."""

    async def proclaim(self, value: Value) -> int:
        """Publish another ``value``; return its revision.  Raises LockLost."""
        put = put_op(self.key, value, self.lease)
        self.value = value
        return (await self.txn(then=[put])).revision

    async def resign(self) -> None:
        """Another name for :meth:`release`."""
        await self.release()


@define(eq=False)
class Election:
    """The election ``name``, made by :meth:`uring.client.Client.election`.

    ``ttl`` and ``witness`` are those of a lock.
    """

    _client: BaseClient
    name: str = field(converter=check_name)
    ttl: float = field(converter=check_ttl)
    witness: bool = False

    def campaign(self, value: Value, wait: float | None = None) -> Leadership:
        """Return a candidacy: ``async with election.campaign("me") as leadership``."""
        return Leadership(self._client, self.name, self.ttl, wait, value, self.witness)

    async def leader(self) -> Leader | None:
        """Return the present leader, None if there is none."""
        queue, _ = await read_queue(self._client, self.name)
        return _leader(queue)

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Iterate over the leaders and their last proclamations; None without a leader."""
        last: object = ...
        async with FollowedKeys(self._client, f"{self.name}/") as changes:
            async for keys, changed in changes:
                for key in changed:
                    if key in keys and not keys[key].lease and needs_lease(self.name, key):
                        found = await self._client.get(key, detail=True)
                        keys[key] = evolve(keys[key], lease=found.lease if found else 0)
                leader = _leader(item for item in keys.values() if is_lock_key(self.name, item))
                if leader != last:
                    last = leader
                    yield leader


def _leader(queue: Iterable[Item]) -> Leader | None:
    first = min(queue, key=lambda item: item.created, default=None)
    return None if first is None else Leader(first.value, first.created, first.revision, first.key)
