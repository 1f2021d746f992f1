"""Updates the record's list of the copies that workers other than a vnode's owner have.

Each request names the vnode's token or the copy's ID, so a late duplicate changes nothing.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.copies import Copy
from uring.errors import Conflict


def confirm(draft: Draft, slot: int, held: Iterable[tuple[int, int, str]]) -> None:
    """Make other workers' copies spare, now that the owner ``slot`` has stored its own durably.

    ``held`` has each vnode's number and token, and the ID of the transfer that brought its data.
    """
    for number, token, transfer in held:
        vnode = draft.vnodes[number]
        if (vnode.owner, vnode.token) != (slot, token):
            continue
        for copy in vnode.copies:
            if copy.status == "pending" and copy.id != transfer:
                # The owner's data came from elsewhere.  If this copy still exists, its worker will
                # dispute the vnode.
                draft.unlist_copy(number, copy.slot)
            elif copy.awaits_confirmation:
                draft.list_copy(number, replace(copy, status="spare"))


def forget(draft: Draft, slot: int, gone: Iterable[tuple[int, str]]) -> None:
    """Remove from the list the copies that a worker no longer has, given as (vnode, copy's ID)."""
    for number, copy_id in gone:
        listed = draft.vnodes[number].copy_of(slot)
        if listed is not None and listed.id == copy_id:
            draft.unlist_copy(number, slot)


def keep_found(draft: Draft, slot: int, found: Iterable[tuple[int, str]]) -> None:
    """List as kept the found copies of the worker ``slot``, given as (vnode, copy's ID)."""
    for number, copy_id in found:
        vnode = draft.vnodes[number]
        is_served = (vnode.owner, vnode.chosen) == (slot, copy_id)
        # A late duplicate can list a copy that is gone, until its worker unlists it again.
        if vnode.copy_of(slot) is None and not is_served:
            draft.list_copy(number, Copy(slot, "kept", copy_id))


def dispute(draft: Draft, name: str, vnodes: Iterable[tuple[int, int]]) -> None:
    """Suspend vnodes, given as (number, token), whose copy states contradict the record."""
    numbers = [
        number
        for number, token in vnodes
        if draft.vnodes[number].token == token and draft.vnodes[number].phase != "suspended"
    ]
    if not draft.processes[name].can_load:
        own = draft.members[name].slot
        # An interrupted load may have left half of the files, which a recovery must not choose.
        if any(draft.vnodes[it].owner == own and draft.vnodes[it].order for it in numbers):
            raise Conflict("it must load a vnode from the backup, so pass backup= to its storage")
    if numbers:
        draft.dispute(numbers, f"the worker {name!r} has copies that the cluster does not know of")
        draft.wait_for_unknown_leases()  # the cluster may have forgotten other workers, too


def discard(draft: Draft, name: str, copies: Iterable[tuple[int, str]]) -> list[int]:
    """Let a worker delete kept copies, given as (vnode, ID).  Return the refused vnodes."""
    slot = draft.member(name).slot
    state = draft.state
    serving = {state.members[each].slot: set(state.missing(each)) for each in draft.processes}
    serving.pop(slot, None)
    refused = []
    for number, copy_id in copies:
        vnode = draft.vnodes[number]
        listed = vnode.copy_of(slot)
        if listed is None or listed.id != copy_id or listed.status == "pending":
            refused.append(number)
        elif listed.status == "kept":
            has_data = vnode.owner in serving and number not in serving[vnode.owner]
            if has_data and vnode.order is None:
                draft.list_copy(number, replace(listed, status="discarded"))
            else:
                refused.append(number)
    return refused
