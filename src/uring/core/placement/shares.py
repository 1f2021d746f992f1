"""Represents a ring's owners, and computes how many vnodes each node should own.

Each node is identified by a small integer, its *slot*.  A ring's *owners* are an array that holds
the owner's slot for each vnode.  A node's *load* is the number of vnodes it owns.

To give every replica the same result, all arithmetic uses integers, and ties are broken by the
order in which the nodes were added.
"""

from array import array
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby

from attrs import frozen

NOBODY = 0xFFFF
"""The placeholder slot for a vnode that has no owner."""

type Owners = "array[int]"
type Moves = dict[int, int]
"""Maps each moved vnode to the slot of its new owner."""


@frozen
class NodeShare:
    """A node's slot, and the settings that determine its share of the ring."""

    slot: int
    weight: int = 1
    zone: str = ""
    """The node's failure zone.  If empty, the node is treated as being alone in its own zone."""


def zone_name(node: NodeShare) -> str:
    """Return a unique name for the node's zone, even if the node has no explicit zone."""
    return f"z{node.zone}" if node.zone else f"n{node.slot}"


def unowned(size: int) -> Owners:
    """Return an owners array of ``size`` vnodes, all without an owner."""
    return array("H", (NOBODY,)) * size


def repeated(counts: Iterable[tuple[int, int]]) -> Owners:
    """Expand (slot, count) pairs into an array that contains each slot ``count`` times in a row."""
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
    """Return each node's (minimum, maximum) load: its weighted share, rounded down and up."""
    total = sum(node.weight for node in nodes)
    shares = [divmod(size * node.weight, total) for node in nodes]
    return [(share, share + (rest > 0)) for share, rest in shares]


def targets(size: int, nodes: Sequence[NodeShare], loads: Mapping[int, int]) -> dict[int, int]:
    """Return each node's target number of vnodes, by slot, so that as few as possible move.

    ``loads`` has each node's current number of vnodes.  A node's target is its exact share, rounded
    up or down, whichever is closer to its current number.  Some targets are then rounded the other
    way, until they add up to the ring's size.  That affects only vnodes that have to move anyway,
    so the result is optimal.  Ties favour the nodes that were added first.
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
    """Return the minimum number of vnodes that must move for every node to have its share."""
    if not nodes:
        return 0
    wanted = targets(size, nodes, loads)
    return sum(max(0, load - wanted.get(slot, 0)) for slot, load in loads.items())


def interleaved(counts: Mapping[int, int]) -> deque[int]:
    """Return a sequence that contains each slot ``counts[slot]`` times, spread out evenly."""
    places = sorted(
        ((2 * number + 1) * (1 << 32) // (2 * count), order, slot)
        for order, (slot, count) in enumerate(counts.items())
        for number in range(count)
    )
    return deque(slot for _, _, slot in places)
