"""Placement while there are fewer nodes than a ring without clashes needs.

Clashes cannot be avoided yet.  But the vnodes are placed so that the fewest moves are enough to
remove all clashes when the last missing node is added.  For this purpose, the vnodes are divided
into as many classes as nodes are needed, so that two vnodes of one class never clash.  Each node
has a home class, which it keeps, and the nodes share the remaining classes evenly.  The last
missing node then gets a whole class, of which each other node owns as much as it must give.
"""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import chain, product
from typing import TypeAlias

from uring.core.placement.initial import deal
from uring.core.placement.replica_conflicts import Rebalance, chromatic
from uring.core.placement.shares import Owners

Members: TypeAlias = dict[tuple[int, int], list[int]]
"""(class, owner before the change) -> vnodes that have not moved, ascending."""


def classes(size: int, count: int) -> Owners:
    """Return the class of every vnode; there are ``count`` classes of about the same size."""
    return deal(array("H", [card * count // size for card in range(size)]), -(-size // count))


def rebalance_few_nodes(change: Rebalance) -> None:
    """Choose the moves of a change."""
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
                vnodes = _choose(members, giver, ([own], shared, others, [kept]), share)
                for vnode in vnodes:
                    change.move(vnode, slot)
                change.need[slot] -= len(vnodes)
                givers[giver] -= len(vnodes)


def _home_classes(slots: Sequence[int], members: Members, count: int) -> dict[int, int]:
    """Return slot -> its home class: the one of which it owns most, the largest first."""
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
    """Take ``count`` vnodes of ``giver``, from the first classes in ``preferences`` if possible."""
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
