"""Reproduces format 1's assignment of vnodes to nodes.

A format 1 log records the requested change to a ring, not the resulting assignment.  Workers may
already have moved their data, so the conversion must compute exactly the assignment that the old
release reported.

Two vnodes *clash* if they have the same owner and are less than ``replicas`` apart, which puts two
replicas on one node.  Format 1 uses the current algorithm with its own budgets: it searches only
briefly for a better assignment if a clash is unavoidable, and otherwise for longer.
"""

from collections.abc import Mapping, Sequence

from uring.core.mring.model import Definition, Node, count_vnodes
from uring.core.mring.plans import contiguous
from uring.core.placement.local_search import Budget, reduce_clashes
from uring.core.placement.minimal_moves import rearrange
from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import Moves, NodeShare, Owners

_FULL_SEARCH = Budget(idle_steps=1000, exchanges=400_000)
_SHORT_SEARCH = Budget(idle_steps=60, exchanges=40_000, path_moves=0)
_CHECKED_SIZE_MAX = 1 << 16
"""The maximum number of vnodes for which :func:`_must_clash` is run.  Larger rings always use
``_FULL_SEARCH``."""


def assign(definition: Definition, before: Owners, nodes: tuple[Node, ...]) -> Owners:
    """Return the new assignment when the ring's nodes change from ``definition`` to ``nodes``."""
    if definition.strategy == "continuous":
        return contiguous(definition.size, nodes)
    targets = before[:]
    counts = count_vnodes(before)
    loads = {node.slot: counts[node.slot] for node in definition.nodes}
    shares = [NodeShare(node.slot, node.weight, node.zone) for node in nodes]
    rearrange(targets, loads, shares, definition.replicas, _search)
    return targets


def _search(
    state: PlacementState,
    moves: Moves,
    before: Owners | None,
    limits: Mapping[int, tuple[int, int]],
) -> None:
    is_short = (
        before is not None
        and state.size <= _CHECKED_SIZE_MAX
        and _must_clash(before, moves, limits, state.replicas)
    )
    reduce_clashes(state, moves, before, limits, _SHORT_SEARCH if is_short else _FULL_SEARCH)


def _must_clash(
    before: Owners, moves: Moves, limits: Mapping[int, tuple[int, int]], replicas: int
) -> bool:
    """Return whether some node must end up with two replicas of the same data (a *clash*).

    That is the case if a node must keep vnodes that clash with each other, or if a vnode that must
    move would clash on every node that could take it.
    """
    size = len(before)
    owned: dict[int, list[int]] = {slot: [] for slot in limits}
    for vnode, slot in enumerate(before):
        if slot in owned:
            owned[slot].append(vnode)
    for slot, vnodes in owned.items():
        if _most_without_clash(vnodes, size, replicas) < min(len(vnodes), limits[slot][0]):
            return True
    if any(len(vnodes) > limits[slot][0] for slot, vnodes in owned.items()):
        return False
    steps = [step for step in range(1 - replicas, replicas) if step]
    return any(
        limits.keys() <= {before[(vnode + step) % size] for step in steps}
        for vnode in moves
        if before[vnode] not in limits
    )


def _most_without_clash(vnodes: Sequence[int], size: int, replicas: int) -> int:
    """Return the maximum number of the sorted ``vnodes`` that one node can own.

    The node's vnodes must be at least ``replicas`` apart on the ring.
    """
    most = 0
    for place, first in enumerate(vnodes):
        if first - vnodes[0] >= replicas:
            break
        count = 1
        last = first
        for vnode in vnodes[place + 1 :]:
            if vnode - last >= replicas and vnode - first <= size - replicas:
                count += 1
                last = vnode
        most = max(most, count)
    return most
