"""The first placement of a ring, without clashes if there can be one.

The ring is divided into as many rounds as the largest load.  The nodes, the largest load first, are
dealt over the rounds like cards, one vnode for each round in turn.  So no node is twice in a round,
and its vnodes in consecutive rounds are at least as far apart as the shortest round is long.  That
is at least ``replicas`` if any placement with these loads has no clashes.

If all rounds were alike, all vnodes of a node would have the same neighbours, and these could not
take over any of them without a clash.  Therefore the order within the rounds is varied afterwards.
"""

from __future__ import annotations

from array import array
from collections.abc import Mapping, Sequence
from itertools import chain
from operator import itemgetter

from uring.core.placement.pseudorandom import Sequence64
from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import (
    NodeShare,
    Owners,
    interleaved,
    repeated,
    unowned,
    zone_name,
)

_ORDERS = 31
"""Different orders of a round."""
_ROTATIONS = 24
"""Rotations of an order that are tried."""
_EXCHANGE_SIZE_MAX = 1 << 16
"""Vnodes of the largest ring in which single vnodes are exchanged."""


def deal(cards: Owners, rounds: int) -> Owners:
    """Deal ``cards`` over the rounds, one for each round in turn; return the rounds joined."""
    dealt = unowned(0)
    for number in range(rounds):
        dealt.extend(cards[number::rounds])
    return dealt


def initial_owners(
    size: int, replicas: int, nodes: Sequence[NodeShare], wanted: Mapping[int, int]
) -> Owners:
    """Return owners in which each slot has as many vnodes as ``wanted`` says."""
    if replicas == 1:
        return repeated(wanted.items())
    state = PlacementState.of(unowned(size), nodes, replicas)
    if state.zones:
        state.owners[:] = _deal_zones(state, nodes, wanted)
        _exchange(state)
        return state.owners
    rounds = max(wanted.values())
    largest_first = sorted(wanted.items(), key=lambda load: -load[1])
    state.owners[:] = deal(repeated(largest_first), rounds)
    if size // rounds < 2 * replicas or rounds < 3:
        _exchange(state)
    else:
        _vary(state.owners, replicas, rounds)
    return state.owners


def _deal_zones(
    state: PlacementState, nodes: Sequence[NodeShare], wanted: Mapping[int, int]
) -> Owners:
    """Deal each zone as if it was one node, and mix the nodes of each zone."""
    zones: dict[str, dict[int, int]] = {}
    for node in nodes:
        zones.setdefault(zone_name(node), {})[node.slot] = wanted[node.slot]
    largest_first = sorted(zones.values(), key=lambda loads: -sum(loads.values()))
    rounds = min(state.size // state.zones_apart, sum(largest_first[0].values()))
    return deal(array("H", chain.from_iterable(map(interleaved, largest_first))), rounds)


def _vary(owners: Owners, replicas: int, rounds: int) -> None:
    """Reorder each round but the first and the last, so that it does not clash with the others."""
    base, longer = divmod(len(owners), rounds)
    random = Sequence64(len(owners))
    orders = {
        length: [itemgetter(*random.permutation(length)) for _ in range(_ORDERS)]
        for length in {base, base + (longer > 0)}
    }
    tail = replicas - 1
    end = base + (longer > 0)
    for number in range(1, rounds - 1):
        length = base + (number < longer)
        start, end = end, end + length
        before = set(owners[start - tail : start])
        after = set(owners[end : end + tail]) if number == rounds - 2 else set()
        order = orders[length][random.below(_ORDERS)](owners[start:end])
        for _ in range(_ROTATIONS):
            shift = random.below(length)
            rotated = order[shift:] + order[:shift]
            if before.isdisjoint(rotated[:tail]) and after.isdisjoint(rotated[-tail:]):
                owners[start:end] = array("H", rotated)
                break
        else:
            if not before.isdisjoint(owners[start : start + tail]):
                owners[start:end] = array("H", order)  # the local search removes the clashes


def _exchange(state: PlacementState) -> None:
    """Exchange the owners of random vnodes where that causes no clash."""
    owners = state.owners
    size = state.size
    random = Sequence64(size)
    if not 1 < size <= _EXCHANGE_SIZE_MAX:
        return
    for vnode in range(size):
        other = (vnode + 1 + random.below(size - 1)) % size
        one = owners[vnode]
        two = owners[other]
        owners[vnode] = two
        owners[other] = one
        if one != two and (state.cost(vnode, two) or state.cost(other, one)):
            owners[vnode] = one
            owners[other] = two
