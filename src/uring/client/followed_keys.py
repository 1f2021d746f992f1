"""The present keys with a prefix, kept up to date by a watch."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable
from typing import TYPE_CHECKING

from uring.client.keyspace import Item, from_json, parse_item
from uring.client.watch import Change

if TYPE_CHECKING:
    from uring.client.base import BaseClient


async def follow(
    client: BaseClient, prefix: str, start: int | None = None
) -> AsyncGenerator[tuple[dict[str, Item], Iterable[str]], None]:
    """Yield all keys that begin with ``prefix``, and the names of those that have changed.

    The first result has the present keys, and another one follows each change.  The results share
    one dictionary, until all keys are read again.  With ``start``, only changes from this revision
    on are read, and no older keys.  Events do not name leases, so changed keys have none.
    """
    keys: dict[str, Item] = {}
    snapshot: dict[str, Item] = {}
    changed: dict[str, None] = {}  # unlike a set, it has a fixed order
    async with client.watch("kv", prefix=prefix, start=start, snapshot=start is None) as watch:
        async for news in watch:
            if isinstance(news, Change):
                changed = _apply(keys, news)
            else:
                if news.begins:
                    snapshot = {}
                snapshot |= {item["key"]: parse_item(item) for item in news.items}
                if not news.ends:
                    continue
                changed = dict.fromkeys((*keys, *snapshot))
                keys = snapshot
            yield keys, changed


def _apply(keys: dict[str, Item], change: Change) -> dict[str, None]:
    """Store a change in ``keys``, and return the name of its key."""
    ((kind, body),) = change.event.items()
    key = body["key"]
    if kind == "Delete":
        keys.pop(key, None)
    elif kind in ("Put", "Cas"):
        created = keys[key].created if key in keys else change.revision
        keys[key] = Item(key, from_json(body["new"]), created, change.revision)
    return {key: None}
