"""Computes a ring's initial placement, avoiding replica clashes whenever that is possible.

The ring is divided into consecutive segments called *rounds*.  The number of rounds equals the
largest node's number of vnodes.  Each node is listed once for every vnode it should own, largest
node first, and this list is dealt across the rounds like a deck of cards.

As a result, no node appears twice in a round, and a node's vnodes in consecutive rounds are
separated by at least the length of the shortest round.  That length is at least ``replicas``
whenever a clash-free placement with these loads exists.

Dealing alone makes all rounds alike, so all of a node's vnodes have the same neighbours.  Those
neighbours could never take over any of the node's vnodes without a clash.  To prevent this, the
rounds are shuffled afterwards.
"""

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
"""The number of random permutations to precompute for shuffling the ring's segments."""
_ROTATIONS = 24
"""The number of random rotations to try for each shuffled ring segment, to find one that causes no
replica clash with the adjacent segments."""
_EXCHANGE_SIZE_MAX = 1 << 16
"""The maximum size, in vnodes, of a ring that :func:`_exchange` shuffles.  Larger rings skip that
step."""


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
        # The rounds (ring segments) are too short or too few for _vary() to shuffle them, so swap
        # individual vnodes instead.
        _exchange(state)
    else:
        _vary(state.owners, replicas, rounds)
    return state.owners


def _deal_zones(
    state: PlacementState, nodes: Sequence[NodeShare], wanted: Mapping[int, int]
) -> Owners:
    """Return a placement that keeps vnodes of the same zone apart.

    Each zone is dealt around the ring as if it were a single node.  The zone's nodes then take
    turns in the zone's positions.
    """
    zones: dict[str, dict[int, int]] = {}
    for node in nodes:
        zones.setdefault(zone_name(node), {})[node.slot] = wanted[node.slot]
    largest_first = sorted(zones.values(), key=lambda loads: -sum(loads.values()))
    rounds = min(state.size // state.zones_apart, sum(largest_first[0].values()))
    return deal(array("H", chain.from_iterable(map(interleaved, largest_first))), rounds)


def _vary(owners: Owners, replicas: int, rounds: int) -> None:
    """Shuffle the owners within each round (ring segment), except the first and last rounds.

    Each shuffled round is rotated, if possible, so that it does not clash with its neighbours.
    """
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
                # Neither the rotations nor the original order avoid a clash with the adjacent
                # segments.  Keep the shuffled order; the local search handles the clash later.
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
