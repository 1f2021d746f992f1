"""Finds a chain of moves that removes a replica clash when no swap of two vnodes can.

The clashing vnode moves to a node where it does not clash.  That node now has one vnode too many,
so it passes another vnode to a third node, and so on.  The chain ends when a vnode reaches the
first node, which restores all loads, or when the load limits allow the last node to keep the extra
vnode.  As in bipartite matching, this is an augmenting path, and it is found by breadth-first
search.

A chain must not change the total number of moves in the rebalance.  A step may move a vnode that
would have stayed, but only if another step returns a vnode to its original owner.
"""

from collections.abc import Callable, Collection, Iterable, Iterator

from attrs import define

from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import owned

type Steps = tuple[tuple[int, int], ...]
"""A sequence of reassignments, each as (vnode, new owner's slot)."""

type _Place = tuple[int, int]
"""A state of the search: (slot of the node that currently has one vnode too many, change in the
rebalance's total number of moves so far)."""


@define
class PathFinder:
    state: PlacementState
    owner_before: Callable[[int], int]
    """Returns the slot that owned a vnode before the rebalance."""
    may_own: Callable[[int, int], bool]
    """``may_own(slot, change)`` returns whether a node stays within its load limits if its number
    of vnodes changes by ``change``."""
    slots: Collection[int]
    budget: float
    """How many more candidate moves may be evaluated."""

    def find(self, vnode: int) -> Steps | None:
        """Return a chain of moves that removes the clash at ``vnode``, or None if none is found."""
        owners = self.state.owners
        first = owners[vnode]
        root = (first, 0)
        paths: dict[_Place, Steps] = {root: ()}
        queue = [root]
        for place in queue:  # Breadth-first search: the loop appends to the queue.
            slot, added = place
            if place == root:
                vnodes: Iterable[int] = (vnode,)
            elif added == 0 and self.may_own(first, -1) and self.may_own(slot, 1):
                return paths[place]
            else:
                vnodes = owned(owners, slot)
            for following, step in self._next_places(place, vnodes):
                if following == root:
                    return (*paths[place], step)
                if following not in paths and following[0] != first:
                    paths[following] = (*paths[place], step)
                    queue.append(following)
        return None

    def _next_places(
        self, place: _Place, vnodes: Iterable[int]
    ) -> Iterator[tuple[_Place, tuple[int, int]]]:
        """Yield each search state that is reachable by moving one of ``vnodes`` without a clash.

        Each state is yielded once, together with the step that leads to it.
        """
        slot, added = place
        found: set[_Place] = set()
        for vnode in vnodes:
            self.budget -= len(self.slots)
            if self.budget < 0:
                return
            before = self.owner_before(vnode)
            for target in self.slots:
                following = (target, added + (target != before) - (slot != before))
                if target == slot or following in found or not -1 <= following[1] <= 1:
                    continue
                if self.state.cost(vnode, target) == 0:
                    found.add(following)
                    yield following, (vnode, target)
