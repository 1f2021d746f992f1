"""Decides what a worker does with a vnode, from the cluster's state and the worker's mark."""

from __future__ import annotations

from enum import Enum, auto

from uring.core.recipes.rings import Mark, Vnode, is_first, lineage


class Action(Enum):
    NOTHING = auto()
    WAIT = auto()
    """Do nothing yet, because a lease that ends can change the decision."""
    BEGIN = auto()
    """Start to hold a vnode that has no data."""
    SERVE = auto()
    MISSING = auto()
    """Refuse to serve a vnode, because its data is not here."""
    DROP = auto()


def as_owner(vnode: Vnode, mark: Mark, hold: bool, is_waiting: bool) -> Action:
    # A worker may still serve under a previous cluster's lease.  Suspended vnodes wait for that in
    # their recovery, but new vnodes and rings without ``hold`` have none.  In such a ring, a
    # restore makes every vnode new, but a cluster that goes back in time under its own ID does not.
    if is_waiting and (vnode.phase == "new" or not hold):
        return Action.WAIT
    if vnode.phase == "new":
        return Action.BEGIN
    # An unanswered commit can no longer take effect, or the vnode would still be in its handoff.
    if mark.kind in ("held", "sent") and mark.generation == vnode.generation:
        return Action.SERVE
    # A handoff or a recovery has chosen this copy.
    if mark.is_copy and mark.generation == vnode.generation - 1:
        return Action.SERVE
    return Action.MISSING if hold else Action.BEGIN


def as_other(vnode: Vnode, mark: Mark, hold: bool, may_be_committed: bool) -> Action:
    """Decide for a vnode that the worker does not own, or that is suspended.

    ``may_be_committed`` is True while both leases of the last incoming transfer are valid.
    """
    if vnode.phase == "suspended" or mark.kind in ("none", "dropped"):
        return Action.NOTHING
    if hold and is_rival(vnode, mark):
        return Action.NOTHING
    if mark.kind == "received" and mark.generation == vnode.generation and may_be_committed:
        return Action.WAIT
    return Action.DROP


def is_rival(vnode: Vnode, mark: Mark) -> bool:
    """Return whether a copy of another worker's vnode may have writes that the owner lacks."""
    is_unrelated = mark.is_copy and lineage(mark.generation) != lineage(vnode.generation)
    return mark.kind == "held" or is_unrelated


def must_drop_to_begin(vnode: Vnode, mark: Mark) -> bool:
    """Return whether a new owner's storage may have stale data.

    A ring's first owner keeps what its storage has, so that an existing service can start a ring.
    """
    if mark.kind == "none":
        return not is_first(vnode.generation)
    return mark != Mark("held", vnode.generation)
