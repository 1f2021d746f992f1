"""The nodes of a ring, the owners of its vnodes, and how many vnodes each node should own.

Each node has a small number, its slot.  The owners of a ring are an array with the slot of each
vnode's owner.  All arithmetic is in integers, and ties are broken by the order in which nodes were
added, so that every replica gets the same result.
"""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import TypeAlias

from attrs import frozen

NOBODY = 0xFFFF
"""The slot of vnodes without an owner."""

Owners: TypeAlias = "array[int]"
Moves: TypeAlias = dict[int, int]
"""Vnode -> the slot of its new owner."""


@frozen
class NodeShare:
    """A node, and what determines its share of the ring."""

    slot: int
    weight: int = 1
    zone: str = ""
    """If empty, the node has a zone of its own."""


def zone_name(node: NodeShare) -> str:
    """Return a name for the zone of a node that differs from that of every other zone."""
    return f"z{node.zone}" if node.zone else f"n{node.slot}"


def unowned(size: int) -> Owners:
    """Return the owners of a ring without nodes."""
    return array("H", (NOBODY,)) * size


def repeated(counts: Iterable[tuple[int, int]]) -> Owners:
    """Return each slot as often as the number beside it says."""
    owners = unowned(0)
    for slot, count in counts:
        owners.extend(array("H", (slot,)) * count)
    return owners


def runs(owners: Owners) -> list[tuple[int, int, int]]:
    """Return (slot, first vnode, last vnode + 1) of each run of vnodes with the same owner."""
    found = []
    start = 0
    for slot, run in groupby(owners):
        end = start + len(list(run))
        found.append((slot, start, end))
        start = end
    return found


def owned(owners: Owners, slot: int, start: int = 0) -> Iterator[int]:
    """Yield the vnodes of ``slot``, from ``start`` to the end of the ring."""
    while True:
        try:
            start = owners.index(slot, start)
        except ValueError:
            return
        yield start
        start += 1


def bounds(size: int, nodes: Sequence[NodeShare]) -> list[tuple[int, int]]:
    """Return the fewest and the most vnodes of each node: its share by weight, down and up."""
    total = sum(node.weight for node in nodes)
    shares = [divmod(size * node.weight, total) for node in nodes]
    return [(share, share + (rest > 0)) for share, rest in shares]


def targets(size: int, nodes: Sequence[NodeShare], loads: Mapping[int, int]) -> dict[int, int]:
    """Return slot -> how many vnodes it should own so that as few as possible move.

    ``loads`` is how many each slot owns now.  Every node keeps as many as its bounds allow.  If
    that is more than the ring has, some nodes with a surplus give one more; if it is less, some
    nodes that need vnodes get one more.  Neither adds a move, so no other valid loads need fewer.
    Nodes that were added earlier get more.
    """
    limits = bounds(size, nodes)
    wanted = [
        min(max(loads.get(node.slot, 0), low), high)
        for node, (low, high) in zip(nodes, limits, strict=True)
    ]
    excess = sum(wanted) - size
    for place, (low, _) in reversed(list(enumerate(limits))):
        if excess > 0 and wanted[place] > low:
            wanted[place] -= 1
            excess -= 1
    for place, (_, high) in enumerate(limits):
        if excess < 0 and wanted[place] < high:
            wanted[place] += 1
            excess += 1
    return {node.slot: want for node, want in zip(nodes, wanted, strict=True)}


def fewest_moves(size: int, nodes: Sequence[NodeShare], loads: Mapping[int, int]) -> int:
    """Return how many vnodes must move at least."""
    if not nodes:
        return 0
    wanted = targets(size, nodes, loads)
    return sum(max(0, load - wanted.get(slot, 0)) for slot, load in loads.items())


def interleaved(counts: Mapping[int, int]) -> deque[int]:
    """Return each slot as often as ``counts`` says, evenly mixed."""
    places = sorted(
        ((2 * number + 1) * (1 << 32) // (2 * count), order, slot)
        for order, (slot, count) in enumerate(counts.items())
        for number in range(count)
    )
    return deque(slot for _, _, slot in places)
