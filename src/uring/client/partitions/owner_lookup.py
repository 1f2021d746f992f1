"""Looks up which worker owns the partition that a key belongs to."""

from collections.abc import Hashable

import msgspec
from attrs import define, field

from uring.client.context import Context
from uring.client.results import Item, Owner
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.recipes.partitions import PartitionKeys, partition_number
from uring.errors import NotFound, Unavailable
from uring.utils.runtime.base import Condition, Task


@define(eq=False)
class OwnerMap:
    """The owner of each partition in a set, kept up to date by a watch."""

    _context: Context
    name: str
    _part: str = ""
    """The key suffix to watch: "count" for only the number of partitions, or "" for all keys."""
    last_count: int = field(default=0, init=False)
    _loop: Hashable = field(default=None, init=False)
    _keys: dict[str, Item] | None = field(default=None, init=False)
    """The watched keys of the partition set, or None until they have been loaded."""
    _places: dict[str, tuple[int, int]] = field(factory=dict, init=False)
    """Maps each ownership key to (partition count when it was assigned, partition number)."""
    _owners: dict[tuple[int, int], str] = field(factory=dict, init=False)
    """The reverse of ``_places``: maps (partition count, partition number) to the ownership key."""
    _following: Task[None] | None = field(default=None, init=False)
    _changed: Condition = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._changed = Condition(self._context.runtime)
        self._loop = self._context.runtime.current_loop()
        self._context.state.resources[self] = None

    @property
    def is_followed(self) -> bool:
        """Whether a watch in this process is keeping :attr:`last_count` up to date."""
        has_ended = self._context.runtime.has_ended(self._loop)
        return bool(self.last_count) and self._keys is not None and not has_ended

    def start(self) -> Task[None]:
        if self._following is None or self._following.is_done:
            self._following = self._context.runtime.start(self._follow(), self._ended)
        return self._following

    def stop(self) -> None:
        if self._following is not None:
            self._following.cancel()

    async def owner(self, key: str) -> Owner | None:
        count = await self.count()
        number = partition_number(key, count)
        found = self._owners.get((count, number))
        # Just after a resize, the partition may still be assigned under the old count.
        if found is None:
            former = {count for count, _ in self._owners}
            found = next(filter(None, (self._owners.get((n, number % n)) for n in former)), None)
        return None if found is None else self._owner(number, found)

    async def count(self) -> int:
        while self._keys is None:
            await self._until_read(self.start())
        count = self._keys.get(PartitionKeys(self.name).count)
        if count is None:
            raise NotFound(
                f"there are no partitions {self.name!r}; the first worker creates them by "
                f"client.partitions({self.name!r}, count=...)"
            )
        return int(count.value)

    async def _until_read(self, following: Task[None]) -> None:
        limit = self._context.timeout
        if not await self._changed.until(
            lambda: self._keys is not None or following.is_done, limit
        ):
            raise Unavailable(f"no node has sent the partitions {self.name!r} in {limit:g} s")
        if following.is_done:
            following.result()

    async def _dispose(self) -> None:
        self.stop()

    def _owner(self, number: int, key: str) -> Owner | None:
        assert self._keys is not None
        names = PartitionKeys(self.name)
        worker = key.removeprefix(names.owners).partition("/")[0]
        found = self._keys.get(names.workers + worker)
        if found is None:
            return None  # the worker's lease has expired or was revoked
        about = {"name": worker, "value": "", "zone": "", **msgspec.json.decode(found.value)}
        return Owner(number, about["value"], self._keys[key].created, about["name"], about["zone"])

    async def _follow(self) -> None:
        async with FollowedKeys(
            self._context, PartitionKeys(self.name).prefix + self._part
        ) as changes:
            async for keys, changed in changes:
                self._keys = keys
                count = keys.get(PartitionKeys(self.name).count)
                self.last_count = 0 if count is None else int(count.value)
                for key in changed:
                    if key.startswith(PartitionKeys(self.name).owners):
                        self._update(key, keys.get(key))
                self._changed.notify()

    def _update(self, key: str, item: Item | None) -> None:
        place = self._places.pop(key, None)
        if place is not None and self._owners.get(place) == key:
            del self._owners[place]
        if item is not None:
            place = msgspec.json.decode(item.value)["count"], int(key.rpartition("/")[2])
            self._places[key] = place
            self._owners[place] = key

    def _ended(self) -> None:
        """Handle the end of the watch: wake up waiting calls, and let the next call restart it."""
        self._keys = None
        self._changed.notify()
