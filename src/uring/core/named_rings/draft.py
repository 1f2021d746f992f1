"""A changeable copy of a named ring, with the steps that several changes share."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterable
from itertools import count

from msgspec.structs import replace

from uring.core.placement.minimal_moves import rearrange
from uring.core.placement.shares import NodeShare
from uring.core.recipes.rings import NOBODY, Member, Record, RingState, compress
from uring.core.ring.model import NODES_MAX
from uring.errors import Conflict

PREDECESSORS_MAX = 16
"""If a worker's origin has been forgotten, the worker merely suspends the whole ring again."""


class Draft:
    """The next state of a ring.  ``state`` is the ring as it was read, and never changes."""

    def __init__(self, state: RingState, reports: dict[str, bytes]) -> None:
        record = state.record
        self.state = state
        self.id = record.id
        self.hold = record.hold
        self.vnodes = list(state.vnodes)
        self.members = dict(state.members)
        self.epoch = record.epoch
        self.predecessors = record.predecessors
        self.abandoned = record.abandoned
        self.processes = dict(state.processes)
        self.reports = dict(reports)
        """The encoded marks of each worker that has reported in this epoch."""
        self.wait_seconds = 0.0
        """If not 0, how long leases from a previous cluster may still be valid."""
        self.relies_on: list[str] = []
        """The workers whose leases must still be valid when the change is committed."""

    def record(self) -> Record:
        return Record(
            self.id,
            self.state.record.cluster,
            self.hold,
            compress(self.vnodes),
            tuple(self.members.values()),
            self.epoch,
            self.predecessors,
            self.abandoned,
        )

    # -- workers -----------------------------------------------------------------------------------

    def is_running(self, name: str, lease: int) -> bool:
        """Return whether a worker has this lease.  If so, the change will depend on it."""
        if self.state.has_lease(name, lease):
            self.relies_on.append(name)
            return True
        return False

    def free_slot(self) -> int:
        if len(self.members) >= NODES_MAX:
            raise Conflict(f"a ring can have at most {NODES_MAX} workers; abandon the dead ones")
        used = {each.slot for each in self.members.values()}
        return next(slot for slot in count() if slot not in used)

    def set_weight(self, name: str, weight: int) -> None:
        self.members[name] = replace(self.members[name], weight=weight)

    def forget_departed(self) -> None:
        """Remove the workers that have left.  During a suspension, their marks may still matter."""
        if self.suspended():
            return
        in_use = {slot for vnode in set(self.vnodes) for slot in (vnode.owner, vnode.target)}
        self.members = {
            name: each
            for name, each in self.members.items()
            if each.weight or each.slot in in_use or name in self.processes
        }

    # -- vnodes ------------------------------------------------------------------------------------

    def owned_by(self, member: Member) -> list[int]:
        return [number for number, vnode in enumerate(self.vnodes) if vnode.owner == member.slot]

    def suspended(self) -> list[int]:
        return [number for number, vnode in enumerate(self.vnodes) if vnode.phase == "suspended"]

    def give(self, number: int, slot: int, previous: int, has_data: bool) -> None:
        """Make ``slot`` the owner of a vnode, in the generation after ``previous``."""
        self.vnodes[number] = replace(
            self.vnodes[number],
            generation=previous + 1,
            phase="begun" if has_data else "new",
            owner=slot,
            # Every earlier token is at most the revision that was read, and this one is at most the
            # revision of the commit.
            token=self.state.read_at + 1,
        )

    def release(self, numbers: Iterable[int]) -> None:
        """Give up the data of these vnodes.  :meth:`place` finds new owners for them."""
        for number in numbers:
            self.vnodes[number] = replace(self.vnodes[number], phase="new", owner=NOBODY)

    def place(self) -> None:
        """Balance the targets among the workers, and give each unowned vnode to its target."""
        targets = array("H", [vnode.target for vnode in self.vnodes])
        shares = [NodeShare(it.slot, it.weight) for it in self.members.values() if it.weight]
        rearrange(targets, Counter(targets), shares, replicas=1)
        for number, (vnode, target) in enumerate(zip(self.vnodes, targets, strict=True)):
            if vnode.target != target:
                self.vnodes[number] = replace(vnode, target=target)
            if vnode.phase == "new" and vnode.owner == NOBODY != target:
                self.give(number, target, vnode.generation, has_data=False)

    # -- suspensions -------------------------------------------------------------------------------

    def suspend(self, numbers: Iterable[int]) -> None:
        """Take these vnodes from their owners, until a recovery finds out who has their data."""
        affected = [number for number in numbers if self.vnodes[number].phase != "suspended"]
        for number in affected:
            self.vnodes[number] = replace(self.vnodes[number], phase="suspended", owner=NOBODY)
        if affected:
            self.discard_reports()

    def discard_reports(self) -> None:
        self.epoch += 1
        self.reports = {}

    def succeed(self, origin: str) -> None:
        """Take into account that workers may have lived through a history that this ring lacks."""
        self.wait_seconds = max(self.wait_seconds, self.longest_ttl())
        # A cluster that went back in time keeps its origin, and can go back again.
        if origin != self.state.origin:
            self.predecessors = (*self.predecessors, origin)[-PREDECESSORS_MAX:]
        if self.hold:
            self.suspend(range(len(self.vnodes)))
            for name in self.members.keys() - self.processes.keys():
                self.set_weight(name, 0)

    def longest_ttl(self) -> float:
        return max((each.ttl for each in self.members.values()), default=0.0)
