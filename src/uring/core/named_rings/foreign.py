"""Keeps a directory that may come from another cluster out of a ring that is in use.

Admitting it would suspend every vnode.  That is right if the ring was created again in a rebuilt
cluster, but a mistake with a disk or a setting must not close a healthy ring.  The worker's
endpoints tell the two apart, except if the rebuilt cluster has new ones.  So the ring lists each
directory that it refuses, and an operator decides.
"""

from msgspec.structs import replace

from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.fields import creation, has_had_owner
from uring.core.recipes.rings.record import ForeignDirectory, ForeignStatus, JoinAttempt
from uring.core.recipes.rings.state import Memory

LISTED_MAX = 64


def refuse(draft: Draft, name: str, instance: str, memory: Memory, attempt: JoinAttempt) -> str:
    """Return why a directory from another cluster may not join, or "" if this directory may.

    The record lists each refused directory, so that an operator can accept or dismiss it.
    """
    listed = _find(draft, name, attempt.directory_id)
    is_accepted = listed is not None and listed.status == "accepted"
    # A refused directory stays so, even if this cluster is added to its old endpoints.
    is_foreign = (attempt.last_endpoint or listed) and _would_disturb(draft, memory)
    if is_accepted or not is_foreign or _is_awaited(draft, name, instance):
        draft.foreign = tuple(each for each in draft.foreign if each is not listed)
        return ""
    if listed is None:
        listed = ForeignDirectory(name, attempt.directory_id, attempt.last_endpoint)
        draft.foreign = (*draft.foreign, listed)[-LISTED_MAX:]
    return (
        f"the directory of {name!r} comes from another cluster: it last joined at "
        f"{listed.endpoint}, and this ring does not know its history.  Start the worker with that "
        "cluster's endpoints, or with its own data and directory.  Only if this cluster has "
        "replaced that one, accept the directory, and start the worker again.  That suspends the "
        "ring until you recover it: "
        f"{ring_command('accept', draft.state.name, name, listed.id)}"
    )


def decide(draft: Draft, name: str, directory_id: str, status: ForeignStatus) -> bool:
    """Record that an operator accepts or dismisses a refused directory.  False if it is unknown."""
    listed = _find(draft, name, directory_id)
    draft.foreign = tuple(
        replace(each, status=status) if each is listed else each for each in draft.foreign
    )
    return listed is not None


def _find(draft: Draft, name: str, directory_id: str) -> ForeignDirectory | None:
    return next((it for it in draft.foreign if (it.worker, it.id) == (name, directory_id)), None)


def _would_disturb(draft: Draft, memory: Memory) -> bool:
    """Return whether a directory of unknown origin would, by joining, suspend vnodes with data."""
    origins = (draft.state.origin, *draft.predecessors)
    if not draft.hold or memory.origin in origins:
        return False
    if any(vnode.phase == "begun" for vnode in draft.vnodes):
        return True
    # A ring that awaits its recovery takes workers from any restore of its own cluster.
    is_related = creation(memory.origin) in map(creation, origins)
    return not is_related and any(
        has_had_owner(draft.vnodes[number].generation) for number in draft.suspended()
    )


def _is_awaited(draft: Draft, name: str, instance: str) -> bool:
    """Return whether a suspended ring is waiting for this member's directory to return."""
    member = draft.members.get(name)
    is_known = member is not None and member.instance == instance and not member.weight
    return is_known and bool(draft.suspended())
