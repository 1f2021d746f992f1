"""The strategy "minimal": the fewest possible moves, and among those the fewest clashes.

The loads determine how many vnodes each node gives and takes (:mod:`shares`), but not which ones.
They are chosen all over the ring, each for a node that it does not clash with.  The remaining
clashes are reduced by exchanges that keep these numbers (:mod:`local_search`).  Without replicas
there are no clashes; then each node gives its last vnodes, so that nodes own few long ranges.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from itertools import chain, takewhile

from uring.core.placement.initial import initial_owners
from uring.core.placement.local_search import reduce_clashes
from uring.core.placement.replica_conflicts import PlacementState, Rebalance, chromatic
from uring.core.placement.shares import (
    NOBODY,
    Moves,
    NodeShare,
    Owners,
    bounds,
    interleaved,
    owned,
    repeated,
    runs,
    targets,
    unowned,
)
from uring.core.placement.too_few_nodes import rebalance_few_nodes

_VNODES_TRIED = 64
"""Vnodes that are tried at each place where one should be given away."""
_TAKERS_TRIED = 8
"""Nodes that are tried for a vnode."""


def rearrange(
    owners: Owners,
    loads: Mapping[int, int],
    nodes: Sequence[NodeShare],
    replicas: int,
    search: Callable[..., None] = reduce_clashes,
) -> Moves:
    """Change ``owners`` so that ``nodes`` own the ring, and return the moves.

    ``loads`` is slot -> number of vnodes in ``owners``, which may include nodes that are removed.
    The first nodes of a ring and the removal of the last ones cause no moves.

    :mod:`uring.raft_node.format1.placement` needs the results of release 0.1.0 from this function,
    with its own ``search``.  If they have to change, move a copy of the present algorithm there.
    """
    size = len(owners)
    if not nodes:
        owners[:] = unowned(size)
        return {}
    wanted = targets(size, nodes, loads)
    is_new = not any(loads.values())
    if is_new:
        owners[:] = initial_owners(size, replicas, nodes, wanted)
    change = Rebalance.of(PlacementState.of(owners, nodes, replicas), loads, wanted)
    if replicas == 1:
        if not is_new:
            _give_last_vnodes(change)
        return change.moves
    before = None if is_new else owners[:]
    nodes_needed = chromatic(size, replicas)
    if is_new:
        change.moves = dict(enumerate(owners))
    elif min(len(nodes), sum(map(bool, loads.values()))) < nodes_needed:
        rebalance_few_nodes(change)
    else:
        _replace_removed(change)
        _give_surplus(change)
    if len(nodes) >= nodes_needed:
        limits = dict(zip(wanted, bounds(size, nodes), strict=True))
        search(change.state, change.moves, before, limits)
    return {} if is_new else change.moves


def _give_last_vnodes(change: Rebalance) -> None:
    """Let each node give its last vnodes, and each taker get consecutive ones."""
    give = change.removed | change.give
    given: list[int] = []
    for slot, start, end in reversed(runs(change.state.owners)):
        count = min(end - start, give.get(slot, 0))
        if count:
            given.extend(range(end - count, end))
            give[slot] -= count
    for vnode, slot in zip(sorted(given), repeated(change.need.items()), strict=True):
        change.move(vnode, slot)


def _replace_removed(change: Rebalance) -> None:
    """Give the vnodes of removed nodes to nodes that need some."""
    owners = change.state.owners
    vnodes = sorted(vnode for slot in change.removed for vnode in owned(owners, slot))
    for vnode in vnodes:
        owners[vnode] = NOBODY
    takers = interleaved(change.need)
    clashing = [vnode for vnode in vnodes if not _give_without_clash(change, vnode, takers)]
    for vnode in clashing:
        change.move(vnode, takers.popleft())
    change.need = Counter(takers)


def _give_surplus(change: Rebalance) -> None:
    """Move vnodes, evenly around the ring, from nodes with too many to nodes that need some."""
    size = change.state.size
    owners = change.state.owners
    give = change.give
    takers = interleaved(change.need)
    count = sum(give.values())
    for number in range(count):
        start = number * size // count
        for vnode in range(start, min(size, start + _VNODES_TRIED)):
            slot = owners[vnode]
            if give.get(slot, 0) and _give_without_clash(change, vnode, takers):
                give[slot] -= 1
                break
    middle = size // 2
    for slot in [slot for slot, left in give.items() if left]:
        clashing = []
        first_half = takewhile(middle.__gt__, owned(owners, slot))
        for vnode in chain(owned(owners, slot, middle), first_half):
            if not give[slot]:
                break
            if _give_without_clash(change, vnode, takers):
                give[slot] -= 1
            else:
                clashing.append(vnode)
        for vnode in clashing[: give[slot]]:
            change.move(vnode, takers.popleft())


def _give_without_clash(change: Rebalance, vnode: int, takers: deque[int]) -> bool:
    """Move ``vnode`` to one of the first takers; False if it clashes with all of them."""
    for place in range(min(len(takers), _TAKERS_TRIED)):
        slot = takers[place]
        if change.state.cost(vnode, slot) == 0:
            del takers[place]
            change.move(vnode, slot)
            return True
    return False
