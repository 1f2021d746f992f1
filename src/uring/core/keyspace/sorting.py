"""Sorts long lists in a worker thread without starving the reactor thread of the GIL."""

import heapq
from collections.abc import Callable
from typing import Any

SORTED_AT_ONCE = 20_000


def sorted_in_parts[T](
    items: list[T], key: Callable[[T], Any] = lambda item: item, reverse: bool = False
) -> list[T]:
    """Like ``sorted``, but sort in chunks and merge them, so other threads can take the GIL."""
    parts = [
        sorted(items[start : start + SORTED_AT_ONCE], key=key, reverse=reverse)
        for start in range(0, len(items), SORTED_AT_ONCE)
    ]
    return parts[0] if len(parts) == 1 else list(heapq.merge(*parts, key=key, reverse=reverse))
