"""The "minimal" strategy: move as few vnodes as possible, then minimise replica clashes.

A rebalance has three phases:

- :mod:`shares` computes how many vnodes each node must give away or take.  This fixes the number of
  moves, but not which vnodes move.
- A greedy pass picks vnodes from all around the ring, and gives each to a node (a *taker*) where it
  causes no clash, if it finds one.
- :mod:`local_search` reduces the remaining clashes, without changing the number of moves.

With a single replica, clashes are impossible.  Each node then gives away its last vnodes, so that
nodes own a few long ranges.
"""

from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from itertools import chain, islice, takewhile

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
"""When looking for a vnode to give away near a position in the ring, try at most this many
consecutive vnodes."""
_TAKERS_TRIED = 8
"""The maximum number of nodes to try when looking for one that can take a vnode without a replica
clash."""


def _search_nodes_first(
    state: PlacementState,
    moves: Moves,
    before: Owners | None,
    limits: Mapping[int, tuple[int, int]],
) -> None:
    """Separate the replicas' nodes, then their zones, whose clashes would use up the budget."""
    if state.zones:
        reduce_clashes(PlacementState(state.owners, state.replicas, {}), moves, before, limits)
    reduce_clashes(state, moves, before, limits)


def rearrange(
    owners: Owners,
    loads: Mapping[int, int],
    nodes: Sequence[NodeShare],
    replicas: int,
    search: Callable[..., None] = _search_nodes_first,
) -> Moves:
    """Reassign ``owners`` in place so that ``nodes`` share the ring, and return the moves.

    ``loads`` maps each slot to its current number of vnodes, and may include nodes that are being
    removed.  Adding a ring's first nodes, or removing its last nodes, returns no moves.

    :mod:`uring.raft_node.format1.placement` calls this function with its own ``search``, and needs
    exactly the results of storage format 1.  So before you make a change that affects the results,
    copy the current algorithm to that module.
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
    """Give away each node's highest-numbered vnodes, so that they move in consecutive blocks."""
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
    """Reassign the vnodes of removed nodes to nodes that are below their share."""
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
    """Move vnodes from nodes above their share to nodes below it, spread evenly around the ring."""
    size = change.state.size
    owners = change.state.owners
    give = change.give
    takers = interleaved(change.need)
    count = sum(give.values())
    # First pass: look for one clash-free move near each of ``count`` evenly spaced positions.
    for number in range(count):
        start = number * size // count
        for vnode in range(start, min(size, start + _VNODES_TRIED)):
            slot = owners[vnode]
            if give.get(slot, 0) and _give_without_clash(change, vnode, takers):
                give[slot] -= 1
                break
    # Second pass: search all vnodes of each node that still has a surplus.  Accept clashes only if
    # too few clash-free moves exist.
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
    """Move ``vnode`` to the first node in ``takers`` that can own it without a replica clash.

    Return whether there was such a node.  Only the first _TAKERS_TRIED entries are tried, and the
    chosen entry is removed from ``takers``.
    """
    state = change.state
    # A heavy node clashes almost everywhere, which this shows much faster than the cost does.
    near = state.owners[max(0, vnode - state.replicas + 1) : vnode + state.replicas]
    for slot in dict.fromkeys(islice(takers, _TAKERS_TRIED)):
        if slot not in near and state.cost(vnode, slot) == 0:
            takers.remove(slot)
            change.move(vnode, slot)
            return True
    return False
