"""Places vnodes while the ring has too few nodes to avoid replica clashes.

Clashes are unavoidable at this stage.  The goal is to prepare for the last missing node, so that
adding it removes all clashes with only the minimum number of moves.

The vnodes are divided into *classes*, one for each node that a clash-free ring needs, such that two
vnodes in the same class never clash.  Each node has a *home class* whose vnodes it keeps, and the
nodes share the remaining classes evenly.  When the last node is added, one shared class is left.
The new node takes that whole class, which is exactly the surplus that the other nodes must give
away.
"""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import chain, product

from uring.core.placement.initial import deal
from uring.core.placement.replica_conflicts import Rebalance, chromatic
from uring.core.placement.shares import Owners

type Members = dict[tuple[int, int], list[int]]
"""Maps (class number, slot of the original owner) to the vnodes that have not moved yet, in
ascending order."""


def classes(size: int, count: int) -> Owners:
    """Divide the vnodes into ``count`` classes of about equal size, and return each vnode's class.

    The vnodes of a class are spread around the ring, so that one node can own them all without a
    replica clash.
    """
    return deal(array("H", [card * count // size for card in range(size)]), -(-size // count))


def rebalance_few_nodes(change: Rebalance) -> None:
    """Choose the vnodes to move in a ring that has, or had, too few nodes to avoid clashes.

    Each node keeps the vnodes of its home class where possible (see the module docstring).
    """
    state = change.state
    count = chromatic(state.size, state.replicas)
    members: Members = defaultdict(list)
    for vnode, key in enumerate(zip(classes(state.size, count), state.owners, strict=True)):
        members[key].append(vnode)
    homes = _home_classes(list(change.wanted), members, count)
    shared = [number for number in range(count) if number not in homes.values()]
    for slot, part in change.need.items():
        whole = sum(change.need.values())
        for givers in (change.removed, change.give):
            for giver, given in givers.items():
                own = homes.get(slot, -1)
                kept = homes.get(giver, -1)
                others = [number for number in homes.values() if number not in (own, kept)]
                share = min(change.need[slot], -(-given * part // whole))
                # Each node should end up with its own home class of vnodes.  So take vnodes of the
                # receiver's class first, and those of the giver's class last.
                vnodes = _choose(members, giver, ([own], shared, others, [kept]), share)
                for vnode in vnodes:
                    change.move(vnode, slot)
                change.need[slot] -= len(vnodes)
                givers[giver] -= len(vnodes)


def _home_classes(slots: Sequence[int], members: Members, count: int) -> dict[int, int]:
    """Give each node a different *home class*: the class of vnodes that the node should keep.

    Return a mapping from slot to class number.  Each node prefers the class in which it already
    owns the most vnodes.  The matching is greedy, starting with the largest such count.
    """
    order = {slot: place for place, slot in enumerate(slots)}
    ranked = sorted(
        (-len(vnodes), order[slot], number)
        for (number, slot), vnodes in members.items()
        if slot in order
    )
    owned = ((slots[place], number) for _, place, number in ranked)
    homes: dict[int, int] = {}
    for slot, number in chain(owned, product(slots, range(count))):
        if slot not in homes and number not in homes.values():
            homes[slot] = number
    return homes


def _choose(
    members: Members, giver: int, preferences: Iterable[Sequence[int]], count: int
) -> list[int]:
    """Remove ``count`` of the giver's vnodes from ``members``, and return them.

    ``preferences`` lists groups of class numbers.  A later group is used only if the earlier groups
    do not have enough of the giver's vnodes.
    """
    chosen: list[int] = []
    for numbers in preferences:
        lists = [members.get((number, giver), []) for number in numbers]
        chosen += _take_evenly(lists, count - len(chosen))
    return chosen


def _take_evenly(lists: Sequence[list[int]], count: int) -> list[int]:
    """Take up to ``count`` vnodes from the ends of the lists, in proportion to their lengths."""
    total = sum(map(len, lists))
    count = min(count, total)
    taken = []
    for vnodes in filter(None, lists):
        share = -(-count * len(vnodes) // total)
        count -= share
        total -= len(vnodes)
        start = len(vnodes) - share
        taken += vnodes[start:]
        del vnodes[start:]
    return taken
