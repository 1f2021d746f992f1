"""Helpers for reading timers and assignments, which store each named set under its own prefix."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT

SETS_MAX = 1000


def prefix_range(prefix: str, **options: Any) -> Range:
    key = CLIENT + prefix.encode()
    return Range(key, after(key), **options)


def key_range(start: str, end: str, **options: Any) -> Range:
    return Range(CLIENT + start.encode(), CLIENT + end.encode(), **options)


async def set_names(engine: Engine, prefix: str, is_stale: bool) -> list[str]:
    """Return the names of the sets whose keys have the form ``<prefix><name>/...``."""
    everything = prefix_range(prefix, limit=SETS_MAX, keys_only=True, delimiter=b"/")
    (found,) = await read(engine, replace(everything, prefix=len(everything.key)), stale=is_stale)
    names = []
    for folder in found.folders:
        with suppress(UnicodeError):  # Applications may store unrelated keys under the same prefix.
            names.append(folder[len(everything.key) : -1].decode())
    return names
