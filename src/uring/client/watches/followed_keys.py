"""The present keys with a prefix, kept up to date by a watch."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Self

from uring.client.results import Item, parse_item
from uring.client.values import from_json, key_from_json
from uring.client.watches.watch import Change, watch

if TYPE_CHECKING:
    from uring.client.context import Context


class FollowedKeys:
    """Iterates over all keys that begin with ``prefix``, and the names of those that have changed::

        async with FollowedKeys(context, "config/") as changes:
            async for keys, changed in changes:
                ...

    The first result has the present keys, and another one follows each transaction.  The results
    share one dictionary, until all keys are read again.  With ``start``, only changes from this
    revision on are read, and no older keys.  Events do not name leases, so changed keys have none.
    """

    def __init__(self, context: Context, prefix: str, start: int | None = None) -> None:
        self.watch = watch(context, "kv", prefix, start, snapshot=start is None)
        self.revision = 0
        """The revision of the last result."""
        self.is_filled = start is not None
        """False until the present keys are read, and while they are read again."""
        self._transaction: list[Change] = []
        self._keys: dict[str, Item] = {}
        self._snapshot: dict[str, Item] = {}

    @property
    def is_current(self) -> bool:
        return self.is_filled and self.watch.is_connected

    async def __aenter__(self) -> Self:
        await self.watch.__aenter__()
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self.watch.__aexit__(*raised)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> tuple[dict[str, Item], Iterable[str]]:
        while True:
            news = await anext(self.watch)
            if isinstance(news, Change):
                if "CasConflict" in news.event:
                    continue
                self._transaction.append(news)
                if self.watch.next == news.revision:  # more changes of this revision follow
                    continue
                changes, self._transaction, self.revision = self._transaction, [], news.revision
                return self._keys, [_apply(self._keys, each) for each in changes]
            if news.begins:
                self._snapshot, self._transaction, self.is_filled = {}, [], False
            self._snapshot |= {item.key: item for item in map(parse_item, news.items)}
            if news.ends:
                changed = dict.fromkeys((*self._keys, *self._snapshot))  # a set has no fixed order
                self._keys, self.revision, self.is_filled = self._snapshot, news.revision, True
                return self._keys, changed


def _apply(keys: dict[str, Item], change: Change) -> str:
    """Store a change in ``keys``, and return the name of its key."""
    ((kind, body),) = change.event.items()
    key = key_from_json(body["key"])
    if kind == "Delete":
        keys.pop(key, None)
    elif kind in ("Put", "Cas"):
        created = keys[key].created if key in keys else change.revision
        keys[key] = Item(key, from_json(body["new"]), created, change.revision)
    return key
