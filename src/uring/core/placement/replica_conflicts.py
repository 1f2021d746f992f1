"""Clashes: vnodes whose replicas are not all on different nodes.

The replicas of a vnode are its owner and the owners of the next vnodes around the ring,
``replicas`` in all.  Two vnodes *clash* if they are less than ``replicas`` apart and have the same
owner, because some vnode then has two replicas on one node.  Two owners in one zone are a mild
clash, if there are enough zones to avoid it.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Mapping, Sequence
from itertools import compress
from operator import eq

from attrs import define, field

from uring.core.placement.shares import NOBODY, Moves, NodeShare, Owners, zone_name

CLASH = 1 << 16
"""The cost of a clash.  Mild ones cost 1, and never outweigh it."""


def chromatic(size: int, replicas: int) -> int:
    """Return how many nodes with equal loads a ring without clashes needs.

    A node can own every ``replicas``-th vnode at most.  The result is the chromatic number of the
    power of a cycle.
    """
    return -(-size // (size // replicas))


@define
class PlacementState:
    """The owners during a change, and the cost of giving a vnode to a node."""

    owners: Owners
    replicas: int
    zones: Mapping[int, int]
    """Slot -> the number of its zone.  Empty if no two nodes share a zone."""
    zones_apart: int = 1
    """How many neighbours should be in different zones."""
    size: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.size = len(self.owners)

    @classmethod
    def of(cls, owners: Owners, nodes: Sequence[NodeShare], replicas: int) -> PlacementState:
        """Return the state of a ring with these nodes.  It changes ``owners`` in place."""
        numbers: dict[str, int] = {}
        zones = {node.slot: numbers.setdefault(zone_name(node), len(numbers)) for node in nodes}
        if len(numbers) == len(nodes) or replicas == 1:
            return cls(owners, replicas, {})
        return cls(owners, replicas, zones, min(replicas, len(numbers)))

    def cost(self, vnode: int, slot: int) -> int:
        """Return the cost of the clashes that ``vnode`` has if ``slot`` owns it."""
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

    def clashing(self) -> list[int]:
        """Return every vnode that clashes with another one, ascending."""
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
    """A change in progress: which nodes still give vnodes, and which still need some."""

    state: PlacementState
    wanted: Mapping[int, int]
    """Slot -> the number of vnodes after the change, in the order in which nodes were added."""
    removed: dict[int, int]
    """Slot of a removed node -> vnodes that it still has to give."""
    give: dict[int, int]
    """Slot of a node that stays -> vnodes that it still has to give."""
    need: dict[int, int]
    """Slot -> vnodes that it still needs."""
    moves: Moves = field(factory=dict, init=False)

    @classmethod
    def of(
        cls, state: PlacementState, loads: Mapping[int, int], wanted: Mapping[int, int]
    ) -> Rebalance:
        """Return the change from ``loads`` (slot -> number of vnodes) to ``wanted``."""
        removed = {slot: load for slot, load in sorted(loads.items()) if slot not in wanted}
        surplus = {slot: loads.get(slot, 0) - want for slot, want in wanted.items()}
        give = {slot: more for slot, more in surplus.items() if more > 0}
        need = {slot: -more for slot, more in surplus.items() if more < 0}
        return cls(state, wanted, removed, give, need)

    def move(self, vnode: int, slot: int) -> None:
        """Give ``vnode`` to ``slot``."""
        self.moves[vnode] = slot
        self.state.owners[vnode] = slot


def _equal(values: Owners, step: int) -> Iterator[int]:
    """Yield every index whose value is equal to the one ``step`` further around the ring."""
    return compress(range(len(values)), map(eq, values, values[step:] + values[:step]))


def windows_spoiled(owners: Owners, replicas: int) -> int:
    """Return how many vnodes have two replicas on one node."""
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
