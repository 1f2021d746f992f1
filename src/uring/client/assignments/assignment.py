"""An item that a worker holds."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from uring.client.fencing import FencedKey
from uring.client.partitions.partition import Partition
from uring.client.results import Item
from uring.client.transactions import compare, holds
from uring.runtime.base import Condition


class Assignment(FencedKey):
    """An item that is assigned to this worker.

    ``is_held``, ``wait_lost`` and ``txn`` work as they do on a lock.  The worker loses the item
    when the item is removed, gets new data, or moves to another worker.
    """

    name: str
    data: Any
    """The JSON data with which the item was added."""

    def __init__(
        self, part: Partition, name: str, stored: Item, on_loss: Callable[[], None]
    ) -> None:
        super().__init__()
        self.name, self.data = name, None
        # The partition's token alone would stay the same if the item is removed and added again.
        self.token = max(part.token, stored.revision)
        self._part, self._stored, self._on_loss = part, stored, on_loss
        self._calls, self._runtime = part._calls, part._runtime
        self._changed = Condition(self._runtime)

    @property
    def key(self) -> str:
        """The item's key."""
        return self._stored.key

    @property
    def title(self) -> str:
        """The item's name, as shown in messages."""
        return f"item {self.name!r} of {self.key.split('/')[1]!r}"

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the item.

        This turns False before another worker can own the item.  The worker notices a removal or a
        change after a short delay, but :meth:`txn` fails immediately.
        """
        return self._loss is None and self._part.is_held

    @property
    def fences(self) -> list[dict[str, Any]]:
        """Comparisons that make a transaction fail unless this worker still holds the item."""
        return self._fences()

    @property
    def fence(self) -> dict[str, Any]:
        """Raise AttributeError, because an item needs two comparisons.  Use :attr:`fences`."""
        raise AttributeError("an item needs two comparisons; use `fences` instead of `fence`")

    def _fences(self) -> list[dict[str, Any]]:
        return [self._part.fence, compare(self.key, "revision", self._stored.revision)]

    async def _confirm(self) -> None:
        """Raise LockLost unless the token is smaller than that of the partition's next owner.

        If the lease was revoked, this worker can see a new item before it hears of its loss.  The
        next owner would then hold that item with the same token, which is the item's revision.
        """
        if self.token > self._part.token:
            found = await self._calls.get(self._part.key, detail=True)
            if not holds(self._part.fence, found):
                self._lose("another worker has its partition")
        self._require_held()

    def _check(self) -> None:
        self._part._check()
        if self._part._loss is not None:
            self._lose(str(self._part._loss))

    def _lose(self, reason: str) -> None:
        if self._loss is None:
            self._on_loss()  # first, because in Twisted the work may finish within the next call
        super()._lose(reason)
