"""Splits a sequence into batches, like ``itertools.batched`` in Python 3.12 and later."""

from collections.abc import Iterator, Sequence
from typing import Any, TypeVar, cast

S = TypeVar("S", bound=Sequence[Any])


def batched(items: S, size: int) -> Iterator[S]:
    """Yield consecutive slices of at most ``size`` items."""
    return (cast("S", items[start : start + size]) for start in range(0, len(items), size))
