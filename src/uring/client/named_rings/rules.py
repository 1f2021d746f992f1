"""Decides what a worker does with a vnode, from the cluster's state and the worker's mark."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from uring.core.recipes.rings import CopyStatus, Mark, Vnode, is_first, lineage


class Action(Enum):
    NOTHING = auto()
    WAIT = auto()
    """Do nothing yet, because a lease that ends can change the decision."""
    BEGIN = auto()
    """Start to hold a vnode that has no data."""
    SERVE = auto()
    MISSING = auto()
    """Refuse to serve a vnode, because its data is not here."""
    DISPUTE = auto()
    """Have the vnode suspended, because the mark shows that the cluster is wrong about it."""
    DROP = auto()


class Situation(NamedTuple):
    """Everything that the worker in ``slot`` knows about one vnode."""

    vnode: Vnode
    slot: int
    mark: Mark
    hold: bool
    lists_copies: bool
    is_waiting: bool = False
    """Whether a worker may still serve under a previous cluster's lease."""
    may_be_committed: bool = False
    """Whether both leases of the last incoming transfer are valid."""

    @property
    def is_owner(self) -> bool:
        return self.vnode.owner == self.slot

    @property
    def is_usable(self) -> bool:
        return self.vnode.is_usable(self.slot, self.mark)

    @property
    def is_related(self) -> bool:
        return lineage(self.mark.generation) == lineage(self.vnode.generation)

    @property
    def status(self) -> CopyStatus | None:
        """The status of a copy that is not the owner's, or None if it is not listed."""
        if self.lists_copies:
            return self.vnode.status_of(self.slot, self.mark)
        # Until the ring is upgraded, a commit counts as the confirmation.
        is_committed = self.is_related and self.mark.generation < self.vnode.generation
        return "spare" if self.mark.kind == "sent" and is_committed else "kept"

    @property
    def is_kept(self) -> bool:
        """Whether the worker has a copy that it neither serves nor deletes without an operator."""
        if self.vnode.phase == "suspended" or self.is_usable:
            return False
        return not may_delete(self) and self.status == "kept"


def may_delete(situation: Situation) -> bool:
    """Return whether the worker may drop or overwrite what its storage has of the vnode.

    Every deletion asks this function first; see :meth:`Resources.give_up`.
    """
    mark = situation.mark
    if situation.vnode.phase == "suspended" or situation.is_usable:
        return False
    if not (situation.hold and mark.has_data):
        return True
    is_listed = situation.lists_copies and situation.status is not None
    if mark.was_served or mark.found or is_listed:
        return situation.status == "spare"
    # Nobody has served a received copy.  But if it arrived before the ring's upgrade, its sender
    # may have dropped its own in a history that the cluster lacks.
    return mark.is_kept_by_sender or mark.is_covered_by(situation.vnode.generation)


def decide(situation: Situation) -> Action:
    if situation.vnode.phase == "suspended":
        return Action.NOTHING
    if _is_contradicted(situation):
        return Action.DISPUTE
    return _as_owner(situation) if situation.is_owner else _as_other(situation)


def _is_contradicted(situation: Situation) -> bool:
    """Return whether the mark shows that the vnode has a history that the cluster lacks."""
    vnode = situation.vnode
    mark = situation.mark
    if not situation.lists_copies or situation.is_usable:
        return False
    if situation.is_owner and vnode.phase == "new":
        return mark.was_served or (situation.is_related and mark.generation >= vnode.generation)
    # Found data proves nothing about the history, so it is only listed.
    return mark.is_copy and situation.status is None and not may_delete(situation)


def _as_owner(situation: Situation) -> Action:
    is_new = situation.vnode.phase == "new"
    # A worker may still serve under a previous cluster's lease.  Suspended vnodes wait for that in
    # their recovery, but new vnodes and rings without ``hold`` have none.  In such a ring, a
    # restore makes every vnode new, but a cluster that goes back in time under its own ID does not.
    if situation.is_waiting and (is_new or not situation.hold):
        return Action.WAIT
    if situation.is_usable:
        return Action.BEGIN if is_new else Action.SERVE
    may_start_empty = is_new or not situation.hold
    return Action.BEGIN if may_start_empty and may_delete(situation) else Action.MISSING


def _as_other(situation: Situation) -> Action:
    mark = situation.mark
    if (mark.is_blank and not mark.found) or not may_delete(situation):
        return Action.NOTHING
    return Action.WAIT if awaits_commit(situation) else Action.DROP


def awaits_commit(situation: Situation) -> bool:
    """Return whether the worker has received a copy that its sender can still commit."""
    mark = situation.mark
    is_current = mark.generation == situation.vnode.generation
    return mark.kind == "received" and is_current and situation.may_be_committed


def may_hand_over(vnode: Vnode) -> bool:
    """Return False until the last transfer is confirmed, and the target's copy is spare."""
    return not any(
        each.status == "pending" or (each.slot == vnode.target and each.status != "spare")
        for each in vnode.copies
    )


def must_drop_to_begin(situation: Situation) -> bool:
    """Return whether a new owner's storage may have stale data.

    A ring's first owner keeps what its storage has, so that an existing service can start a ring.
    """
    if situation.mark.kind == "none":
        return not is_first(situation.vnode.generation)
    return not situation.is_usable


def held_mark(situation: Situation) -> Mark:
    """Return the mark under which the owner serves a vnode.  It names the transfer, if any."""
    mark = situation.mark
    generation = situation.vnode.generation
    if situation.is_usable and mark.kind != "sent" and mark.transfer:
        return Mark("held", generation, mark.counterpart, mark.transfer)
    return Mark("held", generation)
