"""Helpers for reading timers and assignments, which store each named set under its own prefix."""

from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue

NAMES_PER_READ = 1000
NAMES_MAX = 50_000
"""A search for sets ends after this many entries, because an application may keep its own keys
under the same prefix."""
COUNT_STEP = 1_000_000
"""The most keys that one count visits.  A larger range takes several requests to count in full."""


def key_range(start: str, end: str, **options: Any) -> Range:
    return Range(CLIENT + start.encode(), CLIENT + end.encode(), **options)


def count_range(start: str, end: str) -> Range:
    """Return a count of bounded cost.  If its result has ``more``, it is a lower bound."""
    return key_range(start, end, count_only=True, limit=COUNT_STEP)


def count_prefix(prefix: str) -> Range:
    return prefix_range(prefix, count_only=True, limit=COUNT_STEP)


async def read_keys(engine: Engine, keys: Iterable[str], is_stale: bool) -> list[KeyValue | None]:
    """Read ``keys`` at a single revision.  The result has None for each key that is missing."""
    results = await read(engine, *(Range(CLIENT + key.encode()) for key in keys), stale=is_stale)
    return [each.items[0] if each.items else None for each in results]


async def set_names(engine: Engine, prefix: str, is_stale: bool) -> tuple[list[str], bool]:
    """Return the names in keys of the form ``<prefix><name>/...``, and whether those are all."""
    query = prefix_range(prefix, limit=NAMES_PER_READ, keys_only=True, delimiter=b"/")
    query = replace(query, prefix=len(query.key))
    names = []
    for _ in range(NAMES_MAX // NAMES_PER_READ):
        (found,) = await read(engine, query, stale=is_stale)
        for folder in found.folders:
            # Applications may store unrelated keys under the same prefix.
            with suppress(UnicodeError):
                names.append(folder[query.prefix : -1].decode())
        if not found.more:
            return names, True
        ends = [*map(after, found.folders[-1:]), *(it.name + b"\0" for it in found.items[-1:])]
        query = replace(query, key=max(ends))
    return names, False
