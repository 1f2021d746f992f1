"""The changes that workers and operators make to a named ring, apart from joins and recoveries.

Each function changes a :class:`Draft`, or raises an error.  Any request can arrive late or twice.
Most name the worker's lease and the generations that it has seen, so a late duplicate changes
nothing.  A late announcement or request to leave does take effect, until its worker corrects it.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from uring.core.named_rings import recovery
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.copies import Copy
from uring.core.recipes.rings.fields import base_generation, creation
from uring.core.recipes.rings.record import FORMAT, NOBODY, LastJoin, Record, Vnode
from uring.core.recipes.rings.state import Parties
from uring.errors import Conflict

ABANDONED_MAX = 1024
DELETED_MAX = 1024


def new_record(ring_id: int, cluster: str, size: int, hold: bool) -> Record:
    return Record(ring_id, cluster, hold, ((size, Vnode(base_generation(ring_id))),))


def check_definition(draft: Draft, size: int, hold: bool, advice: str) -> None:
    if (len(draft.vnodes), draft.hold) != (size, hold):
        raise Conflict(
            f"the ring {draft.state.name!r} has {len(draft.vnodes)} vnodes and hold={draft.hold}, "
            f"not {size} and hold={hold}; {advice}"
        )


def adopt(draft: Draft, origin: str, new_id: int) -> None:
    """Distrust a ring's record that was restored or copied from another cluster.

    With ``hold``, all vnodes are suspended.  Without it, the ring restarts empty, as ``new_id``.
    """
    if not draft.hold:
        draft.id = new_id
        draft.vnodes = [Vnode(base_generation(new_id))] * len(draft.vnodes)
    draft.note_lost_history(origin, "the cluster was restored or copied")
    draft.discard_reports()
    if not draft.hold:
        draft.members = {}
        draft.processes = {}


def begin(draft: Draft, name: str, lease: int, vnodes: Sequence[tuple[int, int]]) -> None:
    """Record that an owner is about to serve its new vnodes, whose data must then be kept."""
    draft.check_numbers(number for number, _ in vnodes)
    if draft.is_running(name, lease):
        for number, generation in vnodes:
            if draft.state.is_owner(name, number, generation):
                draft.vnodes[number] = replace(draft.vnodes[number], phase="begun")


def commit(
    draft: Draft, parties: Parties, vnodes: Sequence[tuple[int, int]], transfer: str
) -> None:
    """Complete a handoff: make the receiver the owner of vnodes, given as (number, generation)."""
    draft.check_numbers(number for number, _ in vnodes)
    if draft.lists_copies and not transfer:
        raise Conflict("the ring was upgraded during the transfer; commit it with its ID")
    draft.relies_on += [parties.sender, parties.receiver]
    for number, generation in vnodes:
        if parties.may_commit(draft.state, number, generation):
            draft.list_copy(number, Copy(draft.vnodes[number].owner, "pending", transfer))
            draft.give(number, draft.members[parties.receiver].slot, generation, has_data=True)


def announce(
    draft: Draft,
    name: str,
    lease: int,
    missing: Sequence[tuple[int, int]],
    settled: int,
    rivals: Sequence[tuple[int, str]] | None,
) -> None:
    draft.check_numbers(number for number, _ in (*missing, *(rivals or ())))
    if draft.is_running(name, lease):
        draft.processes[name] = replace(
            draft.processes[name],
            missing=tuple(missing),
            settled=settled,
            rivals=None if rivals is None else tuple(rivals),
        )


def announce_loader(
    draft: Draft, name: str, lease: int, replaced: Sequence[tuple[int, str]]
) -> None:
    if draft.is_running(name, lease):
        process = draft.processes[name]
        draft.processes[name] = replace(process, can_load=True, replaced=tuple(replaced))
        draft.remember_replaced(name)
        if not process.can_load:
            draft.choose_loaders()


def leave(draft: Draft, name: str, instance: str, lease: int) -> bool:
    """Move a worker's vnodes to others, and return whether the worker has now been removed.

    It is removed once it has no vnodes, but only by a request that names its current lease.
    """
    member = draft.members.get(name)
    if member is None or member.instance != instance:
        return False
    if member.weight:
        if not any(draft.members[each].weight for each in draft.processes if each != name):
            raise Conflict(f"no other worker could take the vnodes of {name!r}; start one first")
        draft.set_weight(name, 0)
        draft.place()
    else:
        draft.avoid_absent_targets()
        draft.choose_loaders()
    if not draft.is_running(name, lease) or draft.owned_by(member):
        return False
    has_leftovers = any(each.status != "kept" for each in draft.copies_of(member).values())
    if has_leftovers or recovery.may_need(draft, name):
        return False
    del draft.processes[name]
    draft.forget_departed()
    return True


def abandon(draft: Draft, name: str) -> int:
    """Remove a dead worker, and reassign its vnodes without their data.  Return their number."""
    member = draft.member(name)
    if name in draft.processes:
        raise Conflict(f"{name!r} is still alive; stop it, and wait until its lease has expired")
    del draft.members[name]
    for number in draft.copies_of(member):
        draft.unlist_copy(number, member.slot)
    # Another worker takes over what it had only been ordered to load.
    owned = [it for it in draft.owned_by(member) if not draft.vnodes[it].is_only_in_backup]
    if draft.hold and not draft.processes:  # the others may be about to return from their backups
        draft.dispute(owned, f"the worker {name!r} was abandoned while no worker was running")
    else:
        draft.release(number for number in owned if not draft.vnodes[number].copies)
        draft.dispute(
            [number for number in owned if draft.vnodes[number].copies],
            f"the worker {name!r} was abandoned, and other workers have earlier copies of its "
            "vnodes",
        )
    for number, vnode in enumerate(draft.vnodes):
        if vnode.last_owner == member.slot:  # the next new worker gets this slot
            draft.vnodes[number] = replace(vnode, last_owner=NOBODY)
    draft.reports.pop(name, None)
    if draft.hold:
        draft.abandoned = (*draft.abandoned, member.instance)[-ABANDONED_MAX:]
    draft.place()
    return len(owned)


def upgrade(draft: Draft) -> None:
    """Convert a ring to format 2, which lists copies, and records each worker's last join."""
    if draft.lists_copies or not draft.hold:
        return
    state = replace(draft.state, record=draft.record())
    if absent := state.absent:
        raise Conflict(f"all workers must be running; start or abandon: {', '.join(absent)}")
    if silent := [name for name, each in state.processes.items() if each.rivals is None]:
        raise Conflict(f"not all workers have listed their copies; wait for: {', '.join(silent)}")
    if state.members and not state.is_at_rest:
        command = ring_command("wait", state.name)
        raise Conflict(f"the ring can be upgraded only while nothing moves; first run: {command}")
    draft.format = FORMAT
    for name, process in state.processes.items():
        draft.relies_on.append(name)
        draft.members[name] = replace(draft.members[name], last_join=LastJoin())
        for number, copy_id in process.rivals or ():
            draft.list_copy(number, Copy(state.members[name].slot, "kept", copy_id, has_lost=True))


def delete(draft: Draft) -> None:
    if running := list(draft.processes):
        raise Conflict(f"the ring has running workers; stop them first: {', '.join(running)}")
    creations = map(creation, (*draft.predecessors, draft.state.origin))
    draft.deleted = tuple(dict.fromkeys((*draft.deleted, *creations)))[-DELETED_MAX:]
    draft.is_deleted = True
