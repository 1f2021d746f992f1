"""The limits and types of a ring's stored fields, and the parts of a generation."""

from collections.abc import Iterable
from itertools import groupby
from typing import Annotated

from msgspec import Meta

SIZE_MAX = 1 << 14
"""The maximum number of vnodes.  It is limited because each change rewrites the ring's record."""
NAME_BYTES_MAX = 200
VALUE_BYTES_MAX = 1024
ENDPOINT_MAX = 300
RESERVED_NAME = "mring"
ID_BYTES = 8
"""The size of the IDs of transfers, copies and joins."""
_COUNTER_BITS = 32
ID_END = 1 << 30

type RunLength = Annotated[int, Meta(ge=1, le=SIZE_MAX)]
type Generation = Annotated[int, Meta(ge=0, lt=ID_END << _COUNTER_BITS)]
type Instance = Annotated[str, Meta(max_length=64)]
type ShortId = Annotated[str, Meta(max_length=2 * ID_BYTES)]
type WorkerName = Annotated[str, Meta(min_length=1, max_length=NAME_BYTES_MAX)]
type Seconds = Annotated[float, Meta(ge=1, le=30 * 24 * 3600)]


def name_problem(name: str) -> str:
    """Return why ``name`` cannot be the name of a ring, or "" if it can."""
    if name == RESERVED_NAME:
        return f"the ring {name!r} is reserved for RingMember and /mring; choose another name"
    if name in ("", ".", "..") or "/" in name or not name.isprintable():
        return f"{name[:64]!r}: a ring's name must be printable, and contain no /"
    if len(name.encode()) > NAME_BYTES_MAX:
        return f"a ring's name can have at most {NAME_BYTES_MAX} bytes"
    return ""


def base_generation(ring_id: int) -> int:
    """Return the generation of a vnode that has never had an owner.

    A generation rises by one with each change of owner.  Its high bits are the random ID of the
    ring that first assigned the vnode, so copies from two creations of a ring never match.
    """
    return ring_id << _COUNTER_BITS


def lineage(generation: int) -> int:
    """Return the ID of the ring in which a generation's history began."""
    return generation >> _COUNTER_BITS


def is_first(generation: int) -> bool:
    return generation == base_generation(lineage(generation)) + 1


def has_had_owner(generation: int) -> bool:
    return generation != base_generation(lineage(generation))


def creation(origin: str) -> str:
    """Return the part of an origin that stays the same when the cluster is restored."""
    return origin.rpartition("/")[2]


def compress[T](items: Iterable[T]) -> tuple[tuple[int, T], ...]:
    """Return a (length, item) pair for each run of equal items."""
    return tuple((len(list(run)), item) for item, run in groupby(items))


def expand[T](runs: Iterable[tuple[int, T]]) -> list[T]:
    items: list[T] = []
    for length, item in runs:
        items += [item] * length
    return items
