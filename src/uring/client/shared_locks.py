"""Semaphores and locks for readers: several of the first keys in the queue hold the lock.

The value of each key begins with its limit, the number of holders that it tolerates.  Without that,
as with all keys of earlier releases, the limit is 1.  A key holds the lock if its position in the
queue is within its own limit and those of all older keys.  So the stricter rule always applies, and
nobody overtakes.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from uring.client.keyspace import Value
from uring.client.lease import HeldLease
from uring.client.lock_queue import Place, read_queue
from uring.client.transport import PAUSE_SECONDS
from uring.client.watch import Snapshot, watch
from uring.errors import Unavailable

if TYPE_CHECKING:
    from uring.client.core import CoreClient

_MARK = re.compile(rb"uring:(?:shared|limit=([1-9][0-9]{0,18})) ")


def with_limit(value: Value, limit: float) -> Value:
    mark = "uring:shared " if limit == math.inf else f"uring:limit={limit} "
    return mark + value if isinstance(value, str) else mark.encode() + bytes(value)


def limit_of(value: Value) -> float:
    found = _MARK.match(value.encode() if isinstance(value, str) else value)
    if found is None:
        return 1
    return int(found[1]) if found[1] else math.inf


class SharedPlace(Place):
    """A place whose ``is_first`` tells whether it is among the holders."""

    def __init__(
        self,
        client: CoreClient,
        name: str,
        lease: HeldLease,
        on_gone: Callable[[], None],
        limit: float,
    ) -> None:
        super().__init__(client, name, lease, on_gone)
        self._limit = limit
        self._ahead: dict[str, float] = {}
        """The limits of the older keys."""

    async def enter(self, value: Value) -> None:
        await super().enter(with_limit(value, self._limit))
        if not (self.is_first or self.is_gone or self._awaited):
            await self._list()

    async def advance(self) -> None:
        if self.is_first:
            await super().advance()
        elif self._awaited is not None:
            await self._follow_queue(self._awaited[1])
        else:
            await self._client._runtime.sleep(PAUSE_SECONDS)
            with suppress(Unavailable):  # the lease decides how long this is tried
                await self._list()

    async def _list(self) -> None:
        queue, revision = await read_queue(self._calls, self.name)
        self._awaited = self.key, revision
        if any(item.created == self.token for item in queue):
            self._ahead = {it.key: limit_of(it.value) for it in queue if it.created < self.token}
            self._check_turn()
        else:
            self._gone()

    async def _follow_queue(self, revision: int) -> None:
        """Return when the turn has come, the key is gone, or the queue must be listed again."""
        async with watch(self._client, "kv", f"{self.name}/", revision + 1) as changes:
            async for news in changes:
                if isinstance(news, Snapshot):
                    break
                key = news.event.get("Delete", {}).get("key")
                if key == self.key:
                    self._gone()
                elif isinstance(key, str) and key in self._ahead:
                    del self._ahead[key]
                    self._check_turn()
                if self.is_first or self.is_gone:
                    return
        self._awaited = None

    def _check_turn(self) -> None:
        self.is_first |= len(self._ahead) < min((self._limit, *self._ahead.values()))
