"""Decides whether a worker may join a ring, and whether it shows that the cluster lost changes."""

from collections.abc import Callable, Sequence

from attrs import frozen
from msgspec.structs import replace

from uring.core.named_rings import foreign
from uring.core.named_rings.changes import check_definition
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.advice import FROM_ANOTHER_RING, load_command, ring_command
from uring.core.recipes.rings.copies import Copy, CopyState
from uring.core.recipes.rings.fields import creation, has_had_owner, lineage
from uring.core.recipes.rings.orders import REPLACED_NAME
from uring.core.recipes.rings.record import FORMAT, JoinAttempt, LastJoin, Member, Process
from uring.core.recipes.rings.state import Memory
from uring.errors import BadRequest, Conflict


class Refused(Conflict):
    """The directory cannot join unless an operator acts, so its worker must stop trying."""


@frozen
class JoinRequest:
    name: str
    instance: str
    weight: int
    ttl: float
    process: Process
    memory: Memory | None
    """What the worker's directory remembers of the ring, or None if the directory is new."""
    held: Sequence[int]
    """The vnodes whose copy state is "held" in the joining worker's directory."""
    attempt: JoinAttempt | None = None
    """The IDs of the directory's recent joins, by which the ring detects an outdated snapshot of
    it.  None if the worker sends none, as in a ring without ``hold``."""
    copy_states: Sequence[CopyState] = ()
    """The joining worker's copy state of each vnode, or empty if it has sent none."""


def join(draft: Draft, request: JoinRequest) -> str:
    """Admit a worker to the ring.  Return "" on success, and raise for most refusals.

    If its directory is from another cluster, return the reason for refusing it instead, because the
    draft records that refusal for operators, and must still be committed.
    """
    name = request.name
    memory = request.memory
    is_running = draft.state.has_lease(name, request.process.lease)
    # After an upgrade, a running worker joins a second time, to have its join recorded.
    if is_running and not _is_unrecorded(draft, request):
        return ""
    _check_directory(draft, request)
    if memory is not None and request.attempt is not None:
        refusal = foreign.refuse(draft, name, request.instance, memory, request.attempt)
        if refusal:
            return refusal
    _choose_format(draft, request)
    is_accepted = _is_accepted(draft, request)
    if not is_accepted:
        _check_last_join(draft, request)
    if name in draft.processes and not is_running:
        raise Conflict(f"another process has joined as {name!r}; stop it, or use another name")
    is_foreign = memory is not None and not memory.leads_to(draft.state)
    if memory is not None and (is_foreign or _is_ahead(draft, request)):
        is_foreign = True
        _distrust(draft, memory, request)
    if is_running:
        draft.relies_on.append(name)
    else:
        _admit(draft, request, is_foreign, is_accepted)
        if _has_missed_upgrade(draft, request):
            # Their senders may have dropped their own.  Served copies lead to a dispute instead.
            _keep_unusable_copies(draft, request, lambda copy_state: copy_state.kind == "received")
    _record_join(draft, request)
    if is_accepted:
        # Restored files can be newer than their states, so even a received copy may be the last.
        _keep_unusable_copies(draft, request, lambda copy_state: copy_state.has_data)
    # The recovery places the vnodes once it knows where they are, so that none moves needlessly.
    if not (is_running or (is_foreign and draft.suspended())):
        draft.place()
    return ""


def accept(draft: Draft, name: str, directory_id: str) -> None:
    """Let the worker ``name`` join once with a directory that was refused as outdated or new."""
    member = draft.member(
        name,
        "; if it has left since the refusal, there is nothing to accept, so start it again",
    )
    last_join = replace(member.last_join or LastJoin(), accepted=directory_id)
    draft.members[name] = replace(member, last_join=last_join)


def _check_directory(draft: Draft, request: JoinRequest) -> None:
    memory = request.memory
    afresh = "to start afresh, delete both its data and its directory"
    if request.instance in draft.abandoned:
        raise Refused(
            f"the worker {request.name!r} was abandoned or declared lost, so its data is never "
            f"served again.  Save what you need of it; {afresh}"
        )
    if memory is None:
        if request.copy_states:
            _check_copy_states(draft, request)
        return
    if creation(memory.origin) in draft.deleted:
        raise Refused(
            f"the directory of {request.name!r} belongs to a deleted ring.  To keep its data, "
            f"let the first worker of a new ring adopt it with a new directory; {afresh}"
        )
    rings = {
        creation(memory.origin),
        *(str(lineage(it.generation)) for it in set(request.copy_states)),
    }
    if not rings.isdisjoint(map(str, draft.superseded)):
        raise Refused(
            f"the directory of {request.name!r} belongs to the lost ring whose backup this one has "
            f"loaded, so its data is never served again.  Save what you need of it; {afresh}"
        )
    check_definition(draft, memory.size, memory.hold, "this directory belongs to another ring")
    draft.check_numbers(request.held)
    if request.attempt is not None:
        _check_copy_states(draft, request)


def _check_copy_states(draft: Draft, request: JoinRequest) -> None:
    if len(request.copy_states) != len(draft.vnodes):
        raise BadRequest(f"a join must have a mark for each of the {len(draft.vnodes)} vnodes")


def _choose_format(draft: Draft, request: JoinRequest) -> None:
    """Upgrade a ring of format 1 during a join, if it is unused or has lost an earlier upgrade."""
    attempt = request.attempt
    if draft.lists_copies and attempt is None:
        raise Refused(f"the ring {draft.state.name!r} needs the IDs of a worker's joins")
    if draft.lists_copies or attempt is None or not draft.hold:
        return
    is_used = draft.members or any(has_had_owner(each.generation) for each in draft.vnodes)
    # Only an upgraded ring counts joins, so a count shows that this cluster has lost the upgrade.
    if attempt.count or not (is_used or request.memory):
        draft.format = FORMAT
        draft.processes = {}  # they must join again, with their IDs


# -- copies of a directory -------------------------------------------------------------------------


def _last_join(draft: Draft, request: JoinRequest) -> LastJoin | None:
    """Return the last recorded join of this directory, or None if the ring cannot know of any."""
    member = draft.members.get(request.name)
    if not draft.lists_copies or member is None or member.instance != request.instance:
        return None
    return member.last_join or LastJoin()


def _is_unrecorded(draft: Draft, request: JoinRequest) -> bool:
    last = _last_join(draft, request)
    return last is not None and request.attempt is not None and request.attempt.id != last.id


def _is_accepted(draft: Draft, request: JoinRequest) -> bool:
    member = draft.members.get(request.name)
    attempt = request.attempt
    if member is None or member.last_join is None or attempt is None:
        return False
    is_needed = member.is_other_directory(request.instance, attempt)
    return is_needed and member.last_join.accepted == attempt.directory_id


def _check_last_join(draft: Draft, request: JoinRequest) -> None:
    """Refuse an outdated copy of a directory: the worker has since joined with another copy."""
    last = _last_join(draft, request)
    attempt = request.attempt
    if last is None or attempt is None or not attempt.is_superseded_by(last):
        return
    command = ring_command("accept", draft.state.name, request.name, attempt.directory_id)
    mistake = f"  The ID {last.accepted} was accepted instead." if last.accepted else ""
    raise Refused(
        f"this copy of the directory of {request.name!r} is outdated, because the worker has "
        f"since joined with another copy; use that one.{mistake}  If it is lost, accept this "
        "copy, and start the worker again.  That gives up the other copy's writes, unless the "
        f"worker has backup=, and you then load that, as uring doctor says: {command}"
    )


def _is_ahead(draft: Draft, request: JoinRequest) -> bool:
    """Return whether the directory counts more joins than the record, which must have lost some."""
    last = _last_join(draft, request)
    attempt = request.attempt
    return last is not None and attempt is not None and attempt.count > last.count


def _record_join(draft: Draft, request: JoinRequest) -> None:
    last = _last_join(draft, request)
    attempt = request.attempt
    if last is not None and attempt is not None:
        recorded = LastJoin(max(last.count, attempt.count) + 1, attempt.id)
        draft.members[request.name] = replace(draft.members[request.name], last_join=recorded)


def _has_missed_upgrade(draft: Draft, request: JoinRequest) -> bool:
    """Return whether this worker has never joined the ring in format 2, which records joins."""
    attempt = request.attempt
    is_recorded = draft.members[request.name].last_join is not None
    return attempt is not None and not attempt.count and not is_recorded


def _keep_unusable_copies(
    draft: Draft, request: JoinRequest, is_wanted: Callable[[CopyState], bool]
) -> None:
    slot = draft.members[request.name].slot
    for number, copy_state in enumerate(request.copy_states):
        if is_wanted(copy_state) and not draft.vnodes[number].is_usable(slot, copy_state):
            draft.list_copy(number, Copy(slot, "kept", copy_state.copy_id))


# -- other histories of the ring -------------------------------------------------------------------


def _distrust(draft: Draft, memory: Memory, request: JoinRequest) -> None:
    """Suspend what may be outdated, as a worker remembers changes that this cluster has lost."""
    cause = f"the worker {request.name!r} remembers a history that the cluster has lost"
    remembered_ttl = max((each.ttl for each in memory.members), default=0.0)
    is_known = memory.origin in draft.predecessors
    if not is_known or remembered_ttl > draft.longest_ttl():
        draft.wait_seconds = max(draft.wait_seconds, remembered_ttl)
    if not is_known:
        draft.note_lost_history(memory.origin, cause)
    if not draft.hold:
        return
    if not is_known and creation(memory.origin) != creation(draft.state.origin):
        used = [it for it, vnode in enumerate(draft.vnodes) if has_had_owner(vnode.generation)]
        draft.dispute(used, f"the worker {request.name!r} {FROM_ANOTHER_RING}")
    # A held copy could change the outcome of a recovery that has already taken place.  In a ring
    # that lists copies, the worker disputes it, unless an operator has already decided.
    if not draft.lists_copies:
        draft.suspend(request.held, cause)
    if draft.suspended():
        slots = draft.free_slots()
        for each in memory.members:
            if each.name not in draft.members and each.instance not in draft.abandoned:
                draft.members[each.name] = replace(each, slot=next(slots), weight=0, last_join=None)


# -- members ---------------------------------------------------------------------------------------


def _admit(draft: Draft, request: JoinRequest, is_foreign: bool, is_accepted: bool) -> None:
    name = request.name
    previous = draft.members.get(name)
    slot = next(draft.free_slots()) if previous is None else previous.slot
    member = Member(name, request.instance, slot, request.weight, request.ttl)
    if previous is not None:
        is_other = previous.instance != request.instance
        if not draft.hold and (is_other or is_foreign):
            draft.release(draft.owned_by(previous))
        if is_other:
            if not is_accepted:
                _check_replacement(draft, previous, request, is_foreign)
            _replace_directory(draft, previous)
        else:
            member = _resume(member, previous)
            _await_new_confirmations(draft, member)
    draft.reports.pop(name, None)  # it may describe another copy of the directory
    draft.members[name] = member
    draft.processes[name] = request.process


def _check_replacement(
    draft: Draft, previous: Member, request: JoinRequest, is_foreign: bool
) -> None:
    """Raise Conflict if joining with another directory under a known name could lose data."""
    if owned := draft.owned_by(previous):
        problem = f"owns {len(owned)} vnodes, whose data is not in this directory"
    elif draft.suspended():
        # A ring that has gone back in time can have an outdated directory under this name.
        problem = "" if is_foreign else "has another directory, which the recovery may need"
    elif listed := draft.copies_of(previous):
        problem = f"has copies of {len(listed)} vnodes in another directory"
    elif previous.replaced:
        problem = f"keeps files in {REPLACED_NAME}/ that belong to another directory"
    else:
        has_found = any(copy_state.found for copy_state in request.copy_states)
        problem = "has data that this directory does not know" if has_found else ""
    if problem:
        # A foreign disk can have joined under this name meanwhile.
        doubt = ", or these are its own" if draft.cause.endswith(FROM_ANOTHER_RING) else ""
        raise Conflict(
            f"the worker {previous.name!r} {problem}; start it with its own data and directory.  "
            f"If they are lost{doubt}, {_advice_after_loss(draft, previous, request)}"
        )


def _advice_after_loss(draft: Draft, previous: Member, request: JoinRequest) -> str:
    ring = draft.state.name
    attempt = request.attempt
    stored = [
        draft.vnodes[it] for it, copy_state in enumerate(request.copy_states) if copy_state.has_data
    ]
    if stored and attempt is not None and draft.lists_copies:
        own = sum(previous.slot in (each.owner, each.last_owner) for each in stored)
        step = "accept the restored data in this directory"  # its other vnodes can just be empty
        if own < len(stored):
            step = (
                f"check that this is the right backup: it has {own} of the worker's vnodes, and "
                f"{len(stored) - own} others.  Then accept it"
            )
        return (
            f"{step}, start the worker again, and force a recovery.  To accept it, run: "
            f"{ring_command('accept', ring, request.name, attempt.directory_id)}"
        )
    load = load_command(ring, request.name)
    return (
        f"restore a backup.  For a FolderStorage with backup=, that is: {load}.  If there is "
        "none, or it has no files for this worker, give the data up, and start the worker again: "
        f"{ring_command('abandon', ring, request.name)}"
    )


def _replace_directory(draft: Draft, previous: Member) -> None:
    for number in draft.copies_of(previous):
        draft.unlist_copy(number, previous.slot)
    cause = f"the worker {previous.name!r} has returned with another directory"
    draft.dispute(draft.owned_by(previous), cause)


def _await_new_confirmations(draft: Draft, member: Member) -> None:
    """Keep a returning worker's spare copies until the owners again confirm their own data."""
    for number, copy in draft.copies_of(member).items():
        if copy.status == "spare":
            draft.list_copy(number, replace(copy, status="unconfirmed"))


def _resume(member: Member, previous: Member) -> Member:
    """Return a rejoining worker's ``previous`` entry, with the weight and TTL that now apply."""
    weight = member.weight
    override = previous.override
    if override is not None and weight:  # a worker that is leaving joins with the weight 0
        if weight == override.own:
            weight = override.weight
        else:
            override = None
    return replace(previous, weight=weight, override=override, ttl=member.ttl)
