"""Splits items into batches.  Unlike ``itertools.batched``, a slice keeps the sequence's type."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, cast


def slices[S: Sequence[Any]](items: S, size: int) -> Iterator[S]:
    """Yield consecutive slices of at most ``size`` items."""
    return (cast("S", items[start : start + size]) for start in range(0, len(items), size))


def batched_by_size[T](
    items: Iterable[T], size_of: Callable[[T], int], size_max: int, count_max: int | None = None
) -> Iterator[list[T]]:
    """Yield batches within both limits.  An item above ``size_max`` gets its own batch."""
    batch: list[T] = []
    size = 0
    for item in items:
        added = size_of(item)
        if batch and (size + added > size_max or len(batch) == count_max):
            yield batch
            batch = []
            size = 0
        batch.append(item)
        size += added
    if batch:
        yield batch
