"""An item that is assigned to this worker."""

from collections.abc import Callable
from typing import Any, Generic

from uring.client.leases.fencing import FencedKey
from uring.client.partitions.partition import Partition
from uring.client.results import Item
from uring.core.recipes.items import item_fences, item_token
from uring.core.recipes.transactions import holds
from uring.core.recipes.values import Data
from uring.utils.runtime.base import Condition


class Assignment(FencedKey, Generic[Data]):
    """An item that this worker owns, passed to the ``work`` function of :meth:`Assignments.run`.

    The worker loses the item when the item is removed, gets new data, or moves to another worker.
    Use :attr:`is_held` or :meth:`wait_lost` to find out when to stop working on it.
    """

    name: str
    """The name of the item."""
    data: Data
    """The data with which the item was added."""

    def __init__(
        self, part: Partition, name: str, stored: Item, on_loss: Callable[[], None]
    ) -> None:
        super().__init__()
        self.name = name
        self.data = None  # type: ignore[assignment]  # set before the work is called
        self.token = item_token(part.token, stored.revision)
        self._part = part
        self._stored = stored
        self._on_loss = on_loss
        self._calls = part._calls
        self._runtime = part._runtime
        self._changed = Condition(self._runtime)

    @property
    def key(self) -> str:
        """The key under which the item is stored."""
        return self._stored.key

    @property
    def title(self) -> str:
        """A description of the item, for use in log and error messages."""
        return f"item {self.name!r} of {self.key.split('/')[1]!r}"

    @property
    def is_held(self) -> bool:
        """Whether this worker still owns the item.

        The value becomes False before any other worker can own the item.  If the item is removed or
        changed, the value can stay True for a moment, but :meth:`txn` is rejected immediately.
        """
        return self._loss is None and self._part.is_held

    @property
    def _exclusive_until(self) -> float:
        return self._part._exclusive_until

    @property
    def _is_outdated(self) -> bool:
        return self._part._is_outdated

    @property
    def fences(self) -> list[dict[str, Any]]:
        """The transaction conditions that are met only while this worker still owns the item.

        Add them to the ``compare`` list of the client's ``txn`` to guard your own transactions.
        """
        return self._fences()

    @property
    def fence(self) -> dict[str, Any]:
        """Always raises AttributeError; use :attr:`fences` instead.

        Checking that a worker still owns an item takes two transaction conditions, not one.
        """
        raise AttributeError("an item needs two comparisons; use `fences` instead of `fence`")

    def _fences(self) -> list[dict[str, Any]]:
        return item_fences(self._part.fence, self.key, self._stored.revision)

    async def _confirm(self) -> None:
        """Raise LockLost unless this item's fencing token is lower than any later owner's will be.

        If the lease was revoked, this worker can see a new item before it learns that it has lost
        the partition.  Its token would be the item's revision, and the next owner could get the
        same token.  So if the item is newer than the partition's token, check that this worker
        still owns the partition.
        """
        if self.token > self._part.token:
            found = await self._calls.get(self._part.key, detail=True)
            if not holds(self._part.fence, found):
                self._lose("another worker owns its partition")
        self._require_held()

    def _check(self) -> None:
        self._part._check()
        if self._part._loss is not None:
            self._lose(str(self._part._loss))

    def _lose(self, reason: str) -> None:
        if self._loss is None:
            # Call this first, because with Twisted the work can finish inside super()._lose().
            self._on_loss()
        super()._lose(reason)
