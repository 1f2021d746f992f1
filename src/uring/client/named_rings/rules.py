"""Decides what a worker does with a vnode, from the cluster's state and the worker's copy state.

The owner of a new vnode drops any stale data, and starts empty.  Any other owner serves only a copy
that it has held in the current generation, or a complete copy from the previous one, which a
handoff or a recovery has chosen.  Without such a copy, it reports missing data.

Every deletion asks :func:`may_delete`.  A served copy ("held" or "sent") is dropped or overwritten
only if the cluster lists it as spare, and a "received" one only once its sender cannot commit.

If the cluster does not list a served copy, it must have lost changes, so the worker disputes the
vnode.  So does the owner of a supposedly new vnode whose copy has already reached that generation.

A ring of format 1 lists nothing.  There, a "sent" copy from an earlier generation counts as spare,
and every other served copy as kept.  Its senders do not wait for a confirmation before they drop,
so a copy that was received before the upgrade may be the only one.

With ``hold=False``, a worker starts empty instead of reporting missing data, and drops every other
copy.
"""

from enum import Enum, auto
from typing import NamedTuple

from msgspec.structs import replace

from uring.core.recipes.rings.copies import CopyState, CopyStatus
from uring.core.recipes.rings.fields import is_first, lineage
from uring.core.recipes.rings.orders import ORDER_STEP
from uring.core.recipes.rings.record import Vnode


class Action(Enum):
    NOTHING = auto()
    WAIT = auto()
    """Do nothing until a lease expires, or the sender of a received copy commits it."""
    BEGIN = auto()
    """Begin a vnode that has no data yet: mark it "held", and tell the cluster."""
    RETRACT = auto()
    """Remove the copy state of a new vnode that was taken away before the worker could serve it."""
    LOAD = auto()
    """Carry out the vnode's order."""
    SERVE = auto()
    MISSING = auto()
    """Refuse to serve a vnode, because its data is not here."""
    DISPUTE = auto()
    """Have the vnode suspended, because the copy state shows that the cluster is wrong about it."""
    DROP = auto()


class Situation(NamedTuple):
    """Everything that a worker knows about one vnode.  ``slot`` is the worker's own number."""

    vnode: Vnode
    slot: int
    copy_state: CopyState
    hold: bool
    lists_copies: bool
    is_waiting: bool = False
    """Whether the ring waits for the leases of a lost cluster, whose workers may still serve."""
    may_be_committed: bool = False
    """Whether a handoff has brought the vnode here, and both workers still have their leases."""

    @property
    def is_owner(self) -> bool:
        return self.vnode.owner == self.slot

    @property
    def is_usable(self) -> bool:
        return self.vnode.is_usable(self.slot, self.copy_state)

    @property
    def is_related(self) -> bool:
        return lineage(self.copy_state.generation) == lineage(self.vnode.generation)

    @property
    def status(self) -> CopyStatus | None:
        """How the cluster lists this worker's copy, such as "spare", or None if it does not."""
        if self.lists_copies:
            return self.vnode.status_of(self.slot, self.copy_state)
        # Until the ring is upgraded, a commit counts as the confirmation.
        is_committed = self.is_related and self.copy_state.generation < self.vnode.generation
        return "spare" if self.copy_state.kind == "sent" and is_committed else "kept"

    @property
    def is_kept(self) -> bool:
        """Whether the worker has a copy that it neither serves nor deletes without an operator."""
        if self.vnode.phase == "suspended" or self.is_usable:
            return False
        return not may_delete(self) and self.status == "kept"


def may_delete(situation: Situation) -> bool:
    """Return whether the worker may drop or overwrite what its storage has of the vnode."""
    copy_state = situation.copy_state
    if situation.vnode.phase == "suspended" or situation.is_usable:
        return False
    if situation.is_owner and situation.vnode.order and not situation.vnode.is_only_in_backup:
        return False
    if not (situation.hold and copy_state.has_data):
        return True
    is_listed = situation.lists_copies and situation.status is not None
    if copy_state.was_served or copy_state.found or is_listed:
        return situation.status == "spare"
    # Nobody has served a received copy.  But if it arrived before the ring's upgrade, its sender
    # may have dropped its own in a history that the cluster lacks.
    return copy_state.is_kept_by_sender or copy_state.is_covered_by(situation.vnode.generation)


def decide(situation: Situation) -> Action:
    if situation.vnode.phase == "suspended":
        return Action.NOTHING
    if _has_begun_in_vain(situation):
        return Action.RETRACT
    if situation.is_owner and situation.vnode.order is not None:
        return _as_loader(situation)
    if _is_contradicted(situation):
        return Action.DISPUTE
    return _as_owner(situation) if situation.is_owner else _as_other(situation)


def _has_begun_in_vain(situation: Situation) -> bool:
    """Return whether the worker has marked a new vnode "held", but lost it before serving it."""
    vnode = situation.vnode
    copy_state = situation.copy_state
    is_passed = situation.is_related and copy_state.generation < vnode.generation
    is_replaced = situation.is_owner and vnode.order is not None and not vnode.is_only_in_backup
    is_needed = situation.is_usable or is_replaced
    return copy_state.is_unserved and is_passed and not is_needed and situation.status is None


def _is_contradicted(situation: Situation) -> bool:
    """Return whether the copy state proves that the cluster has lost changes to this vnode."""
    vnode = situation.vnode
    copy_state = situation.copy_state
    if not situation.lists_copies or situation.is_usable:
        return False
    if situation.is_owner and vnode.phase == "new":
        return copy_state.was_served or (
            situation.is_related and copy_state.generation >= vnode.generation
        )
    # Found data proves nothing about the history, so it is only listed.
    return copy_state.is_copy and situation.status is None and not may_delete(situation)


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
    copy_state = situation.copy_state
    if (copy_state.is_blank and not copy_state.found) or not may_delete(situation):
        return Action.NOTHING
    return Action.WAIT if awaits_commit(situation) else Action.DROP


def awaits_commit(situation: Situation) -> bool:
    """Return whether the worker has received a copy that its sender can still commit."""
    copy_state = situation.copy_state
    is_current = copy_state.generation == situation.vnode.generation
    return copy_state.kind == "received" and is_current and situation.may_be_committed


def may_hand_over(vnode: Vnode) -> bool:
    """Return whether a vnode's listed copies allow a handoff to its target to start."""
    # The last handoff must be confirmed, and any copy on the target must be spare.
    return not any(
        each.status == "pending" or (each.slot == vnode.target and each.status != "spare")
        for each in vnode.copies
    )


def must_drop_to_begin(situation: Situation) -> bool:
    """Return whether the owner of a new vnode must first drop whatever its storage has of it."""
    if situation.copy_state.kind == "none":
        # A ring's first owner keeps its data, so that an existing service can start a ring.
        return not is_first(situation.vnode.generation)
    return not situation.is_usable


def begun_state(situation: Situation) -> CopyState:
    """Return the copy state that an owner stores when it begins a new vnode."""
    if situation.is_usable:
        return situation.copy_state
    return replace(held_state(situation), is_unserved=situation.lists_copies)


def held_state(situation: Situation) -> CopyState:
    """Return the copy state, "held", that an owner stores before it serves a vnode."""
    copy_state = situation.copy_state
    generation = situation.vnode.generation
    if situation.is_usable and copy_state.kind != "sent" and copy_state.transfer:
        return CopyState("held", generation, copy_state.counterpart, copy_state.transfer)
    return CopyState("held", generation)


# -- orders ----------------------------------------------------------------------------------------


def _as_loader(situation: Situation) -> Action:
    """Return what the owner of a vnode does about its order: load, wait, or dispute it."""
    vnode = situation.vnode
    # A cluster that has gone back in time can revive a finished order, and carrying that out would
    # undo later writes.  So the worker disputes an order that does not fit its copy state.
    if vnode.is_only_in_backup:
        is_ahead = situation.is_related and situation.copy_state.generation > vnode.generation
        is_wrong = _is_contradicted(situation) or (is_ahead and situation.status is None)
    else:
        is_wrong = not (_has_loaded(situation) or _before_order(situation).is_usable)
    if is_wrong:
        return Action.DISPUTE
    return Action.WAIT if situation.is_waiting else Action.LOAD


def _before_order(situation: Situation) -> Situation:
    vnode = situation.vnode
    return situation._replace(
        vnode=replace(vnode, generation=vnode.generation - ORDER_STEP, order=None)
    )


def _has_loaded(situation: Situation) -> bool:
    copy_state = situation.copy_state
    if situation.vnode.is_only_in_backup:
        return copy_state == loaded_state(situation)
    return copy_state.was_served and copy_state.generation == situation.vnode.generation


def must_swap(situation: Situation) -> bool:
    """Return whether the order still needs new files: it is neither cancelled nor carried out."""
    order = situation.vnode.order
    return order is not None and not order.is_cancelled and not _has_loaded(situation)


def has_remains(situation: Situation) -> bool:
    """Return whether the vnode has only the remains of an unfinished transfer, load or drop."""
    copy_state = situation.copy_state
    is_from_backup = copy_state.kind == "received" and not copy_state.counterpart
    return (copy_state.kind in ("arriving", "dropping") or is_from_backup) and may_delete(situation)


def loaded_state(situation: Situation) -> CopyState:
    """Return the copy state to store between an order's swap and its commit."""
    # An owner may serve a copy from the previous generation, and the commit starts a new one.  So
    # this state has the generation before the commit, and becomes servable only if that succeeds.
    generation = situation.vnode.generation
    if situation.vnode.is_only_in_backup:
        return CopyState("received", generation, is_kept_by_sender=True)
    if _has_loaded(situation):
        return situation.copy_state
    return replace(held_state(_before_order(situation)), generation=generation)


def may_drain(before: Vnode, vnode: Vnode) -> bool:
    """Return whether open blocks may finish, although the vnode has changed since ``before``.

    They may if the only change is an order to roll back some files, because the other files stay.
    """
    is_next = (vnode.owner, vnode.generation) == (before.owner, before.generation + ORDER_STEP)
    return is_next and vnode.order is not None and bool(vnode.order.files)
