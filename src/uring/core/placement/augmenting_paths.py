"""Chains of moves that remove a clash where no exchange of two vnodes does.

A vnode that clashes goes to a node where it does not clash, that node gives another vnode to a
third node, and so on.  The chain ends when a node gives its vnode to the first one, or when the
loads permit it to keep one more.  This is an augmenting path, found by breadth-first search.  A
vnode may also return to its owner before the change, if another one moves instead: the number of
moves is the same at the end of the chain.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TypeAlias

from attrs import frozen

from uring.core.placement.replica_conflicts import PlacementState
from uring.core.placement.shares import owned

Steps: TypeAlias = tuple[tuple[int, int], ...]
"""(vnode, its new owner) of each step."""

_Place: TypeAlias = tuple[int, int]
"""A slot that owns one vnode too many, and the number of moves that the chain has added."""


@frozen
class PathFinder:
    state: PlacementState
    owner_before: Callable[[int], int]
    """Returns the owner of a vnode before the change."""
    may_own: Callable[[int, int], bool]
    """Whether the loads permit a slot to own this many vnodes more."""
    slots: Sequence[int]

    def find(self, vnode: int) -> Steps | None:
        """Return a chain that begins with ``vnode``, or None if there is none."""
        owners = self.state.owners
        first = owners[vnode]
        root = (first, 0)
        paths: dict[_Place, Steps] = {root: ()}
        queue = [root]
        for place in queue:  # it grows meanwhile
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
        """Yield where one of ``vnodes`` can go without a clash, each place once."""
        slot, added = place
        found: set[_Place] = set()
        for vnode in vnodes:
            before = self.owner_before(vnode)
            for target in self.slots:
                following = (target, added + (target != before) - (slot != before))
                if target == slot or following in found or not -1 <= following[1] <= 1:
                    continue
                if self.state.cost(vnode, target) == 0:
                    found.add(following)
                    yield following, (vnode, target)
