"""Detects clashes: placements that put two replicas of a vnode on the same node.

A vnode's replicas are stored on its owner and on the owners of the following vnodes, ``replicas``
nodes in total.  Two vnodes therefore *clash* if they have the same owner and are less than
``replicas`` positions apart.  If their owners differ but share a zone, that is a *mild* clash,
provided that there are enough zones to avoid it.
"""

from array import array
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from operator import eq

from attrs import define, field

from uring.core.placement.shares import NOBODY, Moves, NodeShare, Owners, zone_name

CLASH = 1 << 16
"""The cost of two replicas on the same node.  It is high enough to outweigh mild clashes (two
replicas in the same zone), which cost 1 each."""


def chromatic(size: int, replicas: int) -> int:
    """Return the minimum number of equally loaded nodes that a ring needs to avoid replica clashes.

    A node's vnodes must be at least ``replicas`` positions apart, so it can own at most ``size //
    replicas`` of them.
    """
    return -(-size // (size // replicas))


@define
class PlacementState:
    """The ring's owners during a rebalance, with the cost function for clashes."""

    owners: Owners
    replicas: int
    zones: Mapping[int, int]
    """Maps each node's slot to its zone number.  It is empty if zones do not matter, because every
    node is alone in its zone or there is only one replica."""
    zones_apart: int = 1
    """The number of consecutive vnodes whose owners should all be in different zones."""
    size: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.size = len(self.owners)

    @classmethod
    def of(cls, owners: Owners, nodes: Sequence[NodeShare], replicas: int) -> PlacementState:
        """Create the state for a ring with these nodes.  ``owners`` is shared, not copied."""
        numbers: dict[str, int] = {}
        zones = {node.slot: numbers.setdefault(zone_name(node), len(numbers)) for node in nodes}
        if len(numbers) == len(nodes) or replicas == 1:
            return cls(owners, replicas, {})
        return cls(owners, replicas, zones, min(replicas, len(numbers)))

    def cost(self, vnode: int, slot: int) -> int:
        """Return the total cost of the clashes that ``vnode`` would have if ``slot`` owned it."""
        owners = self.owners
        size = self.size
        clashes = 0
        for step in range(1, self.replicas):
            clashes += (owners[vnode - step] == slot) + (owners[(vnode + step) % size] == slot)
        if not self.zones:
            return clashes * CLASH
        zones = self.zones
        mild = 0
        zone = zones.get(slot, -1)
        for step in range(1, self.zones_apart):
            mild += (zones.get(owners[vnode - step]) == zone) + (
                zones.get(owners[(vnode + step) % size]) == zone
            )
        return clashes * CLASH + mild

    def unavoidable_cost(self, limits: Mapping[int, tuple[int, int]], slack_percent: int) -> int:
        """Return a lower bound of all vnodes' total cost, given each slot's range of loads.

        The bound for mild clashes is raised by ``slack_percent``.
        """
        cost = 0
        zone_loads = Counter[int | None]()
        for slot, (low, _) in limits.items():
            cost += CLASH * _close_pairs(self.size, low, self.replicas)
            zone_loads[self.zones.get(slot)] += low
        mild = sum(_close_pairs(self.size, load, self.zones_apart) for load in zone_loads.values())
        return 2 * (cost + mild * (100 + slack_percent) // 100)  # both vnodes bear a clash's cost

    def clashing(self) -> list[int]:
        """Return all vnodes that are too close to a vnode with the same owner or zone, in order."""
        zones = array("H", [self.zones.get(slot, NOBODY) for slot in self.owners])
        found: set[int] = set()
        for values, apart in ((self.owners, self.replicas), (zones, self.zones_apart)):
            for step in range(1, apart):
                for vnode in _equal(values, step):
                    if values[vnode] != NOBODY:
                        found.update((vnode, (vnode + step) % self.size))
        return sorted(found)


@define
class Rebalance:
    """A rebalance in progress: how many vnodes each node must still give away or receive."""

    state: PlacementState
    wanted: Mapping[int, int]
    """Maps each slot to its target number of vnodes, in the order in which the nodes were added."""
    removed: dict[int, int]
    """Maps each removed node's slot to the number of vnodes it must still give away."""
    give: dict[int, int]
    """Maps each remaining node's slot to the number of surplus vnodes it must still give away."""
    need: dict[int, int]
    """Maps each slot to the number of vnodes it must still receive."""
    moves: Moves = field(factory=dict, init=False)

    @classmethod
    def of(
        cls, state: PlacementState, loads: Mapping[int, int], wanted: Mapping[int, int]
    ) -> Rebalance:
        """Start a rebalance from ``loads`` to ``wanted``.  Both map slots to numbers of vnodes."""
        removed = {slot: load for slot, load in sorted(loads.items()) if slot not in wanted}
        surplus = {slot: loads.get(slot, 0) - want for slot, want in wanted.items()}
        give = {slot: more for slot, more in surplus.items() if more > 0}
        need = {slot: -more for slot, more in surplus.items() if more < 0}
        return cls(state, wanted, removed, give, need)

    def move(self, vnode: int, slot: int) -> None:
        """Give ``vnode`` to ``slot``."""
        self.moves[vnode] = slot
        self.state.owners[vnode] = slot


def _close_pairs(size: int, count: int, apart: int) -> int:
    """Return how many pairs among ``count`` vnodes must be closer together than ``apart``.

    The distances from each of them to its n-th successor add up to ``n * size``.  If that is less
    than ``count * apart``, each close pair makes up for at most ``apart - n`` of the difference.
    """
    return sum(max(0, -((n * size - count * apart) // (apart - n))) for n in range(1, apart))


def _equal(values: Owners, step: int) -> Iterator[int]:
    """Yield each index ``i`` where ``values[i] == values[i + step]``, wrapping around the ring."""
    return compress(
        range(len(values)), map(eq, values, values[step:] + values[:step], strict=False)
    )


def windows_spoiled(owners: Owners, replicas: int) -> int:
    """Return the number of vnodes that have two of their replicas on the same node."""
    if not owners or owners[0] == NOBODY:
        return 0
    return len(
        {
            (vnode - before) % len(owners)
            for step in range(1, replicas)
            for vnode in _equal(owners, step)
            for before in range(replicas - step)
        }
    )
