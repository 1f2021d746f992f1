"""Computes a ring's initial placement, avoiding replica clashes whenever that is possible.

The ring is divided into consecutive segments called *rounds*, as many as the largest node has
vnodes.  Each node is listed once for every vnode it should own, largest node first, and this list
is dealt across the rounds like a deck of cards.  As a result, no node appears twice in a round, and
a node's vnodes in consecutive rounds are separated by at least the length of the shortest round.
That length is at least ``replicas`` whenever a clash-free placement with these loads exists.

Dealing alone makes all rounds alike, so all of a node's vnodes have the same neighbours.  Those
neighbours could never take over any of the node's vnodes without a clash.  To prevent this, the
rounds are shuffled afterwards.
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
"""The number of precomputed permutations from which each round's order is chosen."""
_ROTATIONS = 24
"""The number of rotations of a shuffled round to try, to find one that causes no clash."""
_EXCHANGE_SIZE_MAX = 1 << 16
"""The largest ring, in vnodes, that is shuffled by swapping individual vnodes."""


def deal(cards: Owners, rounds: int) -> Owners:
    """Deal ``cards`` round-robin into ``rounds`` piles, and return the piles concatenated."""
    dealt = unowned(0)
    for number in range(rounds):
        dealt.extend(cards[number::rounds])
    return dealt


def initial_owners(
    size: int, replicas: int, nodes: Sequence[NodeShare], wanted: Mapping[int, int]
) -> Owners:
    """Return a placement in which each slot owns ``wanted[slot]`` vnodes."""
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
        # The rounds are too short or too few to be shuffled as a whole.
        _exchange(state)
    else:
        _vary(state.owners, replicas, rounds)
    return state.owners


def _deal_zones(
    state: PlacementState, nodes: Sequence[NodeShare], wanted: Mapping[int, int]
) -> Owners:
    """Deal each zone as if it were a single node, interleaving the nodes within the zone."""
    zones: dict[str, dict[int, int]] = {}
    for node in nodes:
        zones.setdefault(zone_name(node), {})[node.slot] = wanted[node.slot]
    largest_first = sorted(zones.values(), key=lambda loads: -sum(loads.values()))
    rounds = min(state.size // state.zones_apart, sum(largest_first[0].values()))
    return deal(array("H", chain.from_iterable(map(interleaved, largest_first))), rounds)


def _vary(owners: Owners, replicas: int, rounds: int) -> None:
    """Shuffle every round except the first and last, avoiding clashes at the rounds' boundaries."""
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
                # No rotation fits, and the unshuffled round clashes too.  The local search will
                # remove the clashes.
                owners[start:end] = array("H", order)


def _exchange(state: PlacementState) -> None:
    """Shuffle the ring by swapping the owners of random vnodes, unless a swap causes a clash."""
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
