"""Finds the owners of suspended vnodes from the copy states that the workers report."""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from uring.core.named_rings.copies import keep_found
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings.copies import (
    PROVISIONAL,
    Copy,
    CopyState,
    CopyStatus,
    DoubtfulVnode,
    ReportedCopy,
)
from uring.core.recipes.rings.fields import base_generation, expand, lineage
from uring.core.recipes.rings.record import NOBODY, Member, Vnode
from uring.errors import BadRequest, Conflict

type CopyStates = Mapping[Member, CopyState]
"""The reported copy states of one vnode."""

_REPORT = msgspec.msgpack.Decoder(list[tuple[int, CopyState]])
_FRESHNESS = {"received": 0, "sent": 1, "held": 2}
"""Ranks the copies of one generation, newest highest.  "sent" beats "received", because the sender
may have served the vnode again after a transfer that was never committed."""


class Preference(NamedTuple):
    """The worker whose copies an operator wants a forced recovery to choose."""

    worker: str | None = None
    lineage: int | None = None
    """The lineage that all of the preferred worker's copies share, or None if there is none.  For a
    vnode of which that worker has no copy, another worker's copy of this lineage wins."""


def report(
    draft: Draft,
    name: str,
    lease: int,
    epoch: int,
    copy_states: Sequence[tuple[int, CopyState]],
    is_empty: bool = False,
) -> None:
    """Store a worker's copy states for a recovery, unless they answer an outdated request."""
    if sum(length for length, _ in copy_states) != len(draft.vnodes):
        raise BadRequest(f"a report must have a mark for each of the {len(draft.vnodes)} vnodes")
    # Each suspension or survey raises the epoch.
    if epoch == draft.epoch and draft.is_running(name, lease):
        draft.reports[name] = msgspec.msgpack.encode(copy_states)
        draft.processes[name] = replace(draft.processes[name], is_empty=is_empty)
        kept = [(number, it) for number, it in _found_ids(expand(copy_states)) if it != PROVISIONAL]
        keep_found(draft, draft.members[name].slot, kept)


def _found_ids(copy_states: Sequence[CopyState]) -> list[tuple[int, str]]:
    return [
        (number, copy_state.found)
        for number, copy_state in enumerate(copy_states)
        if copy_state.found
    ]


def may_need(draft: Draft, name: str) -> bool:
    """Return whether a worker may have a copy of a suspended vnode."""
    suspended = draft.suspended()
    if name not in draft.reports:
        return bool(suspended)
    copy_states = expand(_REPORT.decode(draft.reports[name]))
    return any(copy_states[number].has_data for number in suspended)


def recover(draft: Draft, force: bool, prefer: str | None = None) -> None:
    """Give each suspended vnode to the worker that certainly has its data.

    With ``force``, also decide the unclear vnodes, and those whose owners lack their data.  The
    worker ``prefer`` then wins wherever it has a served or found copy, even one that an earlier
    recovery has rejected.  Without ``prefer``, a vnode with copies of two lineages stays suspended.

    Nothing is decided until the previous cluster's leases have expired, and all running workers
    have reported.
    """
    if force:
        _reopen_doubts(draft, prefer)
        for number, vnode in enumerate(draft.vnodes):
            if vnode.order is not None and vnode.order.kind == "rollback":
                draft.cancel(number)
    suspended = draft.suspended()
    has_all_reports = draft.processes.keys() <= draft.reports.keys()
    if not suspended or draft.state.is_waiting or not has_all_reports:
        return
    reports = _decode_reports(draft)
    preference = _preference(reports, prefer)
    has_provisional = False
    for number in suspended:
        copy_states = {member: each[number] for member, each in reports.items()}
        if winner := certain_owner(draft.vnodes[number], copy_states, draft.lists_copies):
            _resume(draft, number, winner, copy_states)
            _list_sender(draft, number, copy_states[winner], copy_states)
        elif force and any(copy_state.found == PROVISIONAL for copy_state in copy_states.values()):
            has_provisional = True
        elif force and _can_force(draft, copy_states):
            _force(draft, number, copy_states, preference)
    draft.place()
    if has_provisional and not draft.keeps_found:
        start_survey(draft, keeps_found=True)
    if not draft.suspended():
        end_survey(draft)
        draft.forget_departed()


def set_aside_unheld(draft: Draft) -> list[int]:
    """Return the suspended vnodes of which no worker has a current "held" or found copy.

    Any other copies of those vnodes are listed as kept.
    """
    reports = _decode_reports(draft)
    unheld = []
    for number in draft.suspended():
        vnode = draft.vnodes[number]
        copy_states = {member: _without_leftovers(each[number]) for member, each in reports.items()}
        if not any(_may_be_current(vnode, *each) for each in copy_states.items()):
            _set_aside_all(draft, number, copy_states)
            unheld.append(number)
    return unheld


def _without_leftovers(copy_state: CopyState) -> CopyState:
    """Return ``copy_state`` without its note of newly found data, if the vnode was dropped."""
    # Another program has probably left that data there.
    return (
        replace(copy_state, found="")
        if (copy_state.kind, copy_state.found) == ("dropped", PROVISIONAL)
        else copy_state
    )


def _may_be_current(vnode: Vnode, member: Member, copy_state: CopyState) -> bool:
    if _is_set_aside(vnode, member, copy_state) or _predates_order(vnode, copy_state):
        return False
    return copy_state.kind == "held" or bool(copy_state.found)


def _predates_order(vnode: Vnode, copy_state: CopyState) -> bool:
    return (
        vnode.order is not None
        and copy_state.is_copy
        and copy_state.is_covered_by(vnode.generation - 1)
    )


def _set_aside_all(draft: Draft, number: int, copy_states: CopyStates) -> None:
    _keep_all(draft, number, copy_states, None)
    generation = _last_generation(draft, number, copy_states)
    draft.vnodes[number] = replace(draft.vnodes[number], generation=generation)


def start_survey(draft: Draft, keeps_found: bool) -> None:
    """Ask the running workers for new reports, because files may have been restored meanwhile."""
    # A worker that is down cannot promise to keep the data that it has found.
    of_absent = {
        name: encoded
        for name, encoded in draft.reports.items()
        if name not in draft.processes
        and all(copy_state.found != PROVISIONAL for _, copy_state in _REPORT.decode(encoded))
    }
    draft.discard_reports()
    draft.keeps_found = keeps_found
    if draft.suspended():
        draft.reports = of_absent
    else:
        draft.is_surveyed = True


def end_survey(draft: Draft) -> None:
    draft.keeps_found = False
    if not draft.suspended():
        draft.discard_reports()


def preview(draft: Draft, prefer: str | None) -> list[DoubtfulVnode]:
    """Return what a forced recovery would do with each vnode that an unforced one cannot decide."""
    reports = _decode_reports(draft)
    for member, reported in reports.items():  # the recovery's own survey would list them
        keep_found(draft, member.slot, _found_ids(reported))
    _reopen_doubts(draft, prefer)
    preference = _preference(reports, prefer)
    doubtful: list[DoubtfulVnode] = []
    for number in draft.suspended():
        vnode = draft.vnodes[number]
        copy_states = {it: each[number] for it, each in reports.items()}
        if certain_owner(vnode, copy_states, draft.lists_copies):
            continue
        winner = likely_owner(vnode, copy_states, preference)
        outcome: Literal["copy", "empty", "backup", "unknown", "contested"] = "copy"
        if not _can_force(draft, copy_states):
            outcome = "unknown"
        elif winner is None:
            outcome = "backup" if vnode.order else "empty"
        elif _is_contested(vnode, copy_states, winner, preference):
            outcome = "contested"
        doubtful.append(
            {
                "vnode": number,
                "copies": _describe_copies(draft, vnode, copy_states),
                "outcome": outcome,
                "choice": winner.name if winner and outcome == "copy" else None,
            }
        )
    return doubtful


def _describe_copies(draft: Draft, vnode: Vnode, copy_states: CopyStates) -> list[ReportedCopy]:
    lineages = {
        lineage(copy_state.generation) for copy_state in copy_states.values() if copy_state.is_copy
    }
    copies: list[ReportedCopy] = [
        {
            "worker": member.name,
            "kind": copy_state.kind,
            "generation": copy_state.generation - base_generation(lineage(copy_state.generation)),
            "is_from_original_ring": draft.id in lineages - {lineage(copy_state.generation)},
            "status": vnode.status_of(member.slot, copy_state),
        }
        for member, copy_state in copy_states.items()
        if copy_state.is_copy
    ]
    for member, copy_state in copy_states.items():
        if copy_state.found:
            status = (
                None
                if copy_state.found == PROVISIONAL
                else vnode.status_of(member.slot, copy_state)
            )
            copies.append(_of_unknown_age(member, "found", status))
    for member in draft.members.values() if vnode.copies else ():
        if member not in copy_states and (listed := vnode.copy_of(member.slot)):
            copies.append(_of_unknown_age(member, None, listed.status))
    return copies


def _of_unknown_age(member: Member, kind: str | None, status: CopyStatus | None) -> ReportedCopy:
    return {
        "worker": member.name,
        "kind": kind,
        "generation": None,
        "is_from_original_ring": None,
        "status": status,
    }


def _decode_reports(draft: Draft) -> dict[Member, list[CopyState]]:
    return {draft.members[it]: expand(_REPORT.decode(each)) for it, each in draft.reports.items()}


def _reopen_doubts(draft: Draft, prefer: str | None) -> None:
    """Suspend the vnodes that a forced recovery must decide again.

    Those are the ones whose owner lacks their data, or of which worker ``prefer`` has a kept copy.
    """
    for name in draft.processes:
        missing = [it for it in draft.state.missing(name) if draft.vnodes[it].order is None]
        draft.dispute(missing, f"the worker {name!r} lacks their data")
    if prefer is None:
        return
    copies = draft.copies_of(draft.member(prefer))
    if prefer not in draft.processes:
        raise Conflict(f"the worker {prefer!r} is not running; start it, so that it can be chosen")
    kept = [number for number, each in copies.items() if each.status == "kept"]
    draft.dispute(kept, f"an operator prefers the copies of the worker {prefer!r}")


# -- choosing a copy -------------------------------------------------------------------------------


def certain_owner(vnode: Vnode, copy_states: CopyStates, lists_copies: bool) -> Member | None:
    """Return the worker whose copy has all acknowledged writes, or None if that is unclear."""
    if vnode.is_disputed:
        return None
    eligible = [
        each
        for each, copy_state in copy_states.items()
        if not _is_set_aside(vnode, each, copy_state)
    ]
    eligible = [each for each in eligible if not _predates_order(vnode, copy_states[each])]
    found = [each for each in eligible if copy_states[each].kind == "held"]
    found = found or [each for each in eligible if _is_confirmed(each, copy_states)]
    if len(found) != 1:
        return None
    best = copy_states[found[0]]
    others = (copy_states[each] for each in eligible if each is not found[0])
    return None if any(_is_rival(it, best, lists_copies) for it in others) else found[0]


def _is_rival(copy_state: CopyState, best: CopyState, lists_copies: bool) -> bool:
    if copy_state.was_served:
        return not _was_sent_to(copy_state, best, lists_copies)
    return (
        copy_state.is_copy
        and copy_state.may_be_last
        and not copy_state.is_covered_by(best.generation)
    )


def _is_set_aside(vnode: Vnode, member: Member, copy_state: CopyState) -> bool:
    return vnode.status_of(member.slot, copy_state) not in (None, "pending")


def _was_sent_to(copy_state: CopyState, later: CopyState, lists_copies: bool) -> bool:
    """Return whether the first copy was handed over, so that ``later`` has all of its writes."""
    if copy_state.kind != "sent":
        return False
    if copy_state.transfer and copy_state.transfer == later.transfer:
        return True
    # Until the ring is upgraded, a commit counts as the confirmation.
    is_related = lineage(copy_state.generation) == lineage(later.generation)
    return not lists_copies and is_related and copy_state.generation < later.generation


def _is_confirmed(member: Member, copy_states: CopyStates) -> bool:
    """Return whether the other worker of a handoff confirms that ``member`` has the newest copy."""
    copy_state = copy_states[member]
    if not copy_state.is_copy:
        return False
    other = next(
        (copy_states[each] for each in copy_states if each.instance == copy_state.counterpart), None
    )
    if other is None:
        return False
    if copy_state.kind == "sent":
        if other.found:  # the receiver's files may be newer than its copy states
            return False
        return other.kind == "none" or other.is_covered_by(copy_state.generation)
    has_dropped = other.kind in ("dropping", "dropped")
    is_for_it = (other.generation, other.counterpart) == (copy_state.generation, member.instance)
    return has_dropped and is_for_it


def _can_force(draft: Draft, copy_states: CopyStates) -> bool:
    """Return whether a vnode's recovery can be forced: a worker holds it, or all have reported."""
    is_complete = bool(copy_states) and len(copy_states) == len(draft.members)
    return is_complete or any(copy_state.kind == "held" for copy_state in copy_states.values())


def _preference(reports: Mapping[Member, Sequence[CopyState]], prefer: str | None) -> Preference:
    reported = next((each for member, each in reports.items() if member.name == prefer), ())
    lineages = {lineage(each.generation) for each in reported if each.is_copy}
    return Preference(prefer, lineages.pop() if len(lineages) == 1 else None)


def _has_lost(vnode: Vnode, member: Member, copy_state: CopyState) -> bool:
    listed = vnode.copy_of(member.slot)
    return listed is not None and listed.id == copy_state.copy_id and listed.has_lost


def _is_contested(
    vnode: Vnode, copy_states: CopyStates, winner: Member, preference: Preference
) -> bool:
    """Return whether an operator must choose between a vnode's copies of different lineages."""
    # Either may be right: a worker can bring the data of a lost cluster, or of a staging cluster.
    best = copy_states[winner]
    chosen = lineage(best.generation)
    if not best.is_copy or winner.name == preference.worker or chosen == preference.lineage:
        return False
    rivals = {
        lineage(copy_state.generation)
        for member, copy_state in copy_states.items()
        if copy_state.is_copy and not _has_lost(vnode, member, copy_state)
    }
    if vnode.last_owner != NOBODY:  # it may be down, or another disk may have taken its name
        rivals.add(lineage(vnode.generation))
    return bool(rivals - {chosen})


def likely_owner(vnode: Vnode, copy_states: CopyStates, preference: Preference) -> Member | None:
    """Return the worker with the best copy, or None if nobody has one."""

    def rank(member: Member) -> tuple[int, ...]:
        copy_state = copy_states[member]
        return (
            member.name == preference.worker and copy_state.may_be_last,
            copy_state.is_copy,
            not _has_lost(vnode, member, copy_state),
            *(
                _rank_found(vnode, member, copy_state)
                if copy_state.found
                else _rank_known(copy_state, preference)
            ),
        )

    def is_candidate(member: Member) -> bool:
        copy_state = copy_states[member]
        is_overruled = vnode.order is not None and (
            _predates_order(vnode, copy_state) or _is_set_aside(vnode, member, copy_state)
        )
        return copy_state.has_data and (member.name == preference.worker or not is_overruled)

    return max(filter(is_candidate, copy_states), key=rank, default=None)


def _rank_known(copy_state: CopyState, preference: Preference) -> tuple[int, ...]:
    return (
        lineage(copy_state.generation) == preference.lineage,
        copy_state.generation,
        _FRESHNESS[copy_state.kind],
        # A copy that came from another worker beats one that may have begun here.
        bool(copy_state.counterpart),
    )


def _rank_found(vnode: Vnode, member: Member, copy_state: CopyState) -> tuple[int, ...]:
    """Return a sort key for a found copy.  The copy of the vnode's last owner ranks highest."""
    return member.slot == vnode.last_owner, copy_state.kind != "dropped"


# -- resuming a vnode ------------------------------------------------------------------------------


def _force(draft: Draft, number: int, copy_states: CopyStates, preference: Preference) -> None:
    winner = likely_owner(draft.vnodes[number], copy_states, preference)
    if winner is not None and _is_contested(draft.vnodes[number], copy_states, winner, preference):
        return
    if winner is None and (order := draft.vnodes[number].order) is not None:
        _set_aside_all(draft, number, copy_states)
        draft.order(number, NOBODY, replace(order, kind="load", manifest=0))
        return
    _keep_all(draft, number, copy_states, winner)
    if winner is None:
        draft.give(number, NOBODY, _last_generation(draft, number, copy_states), has_data=False)
    else:
        _resume(draft, number, winner, copy_states)


def _resume(draft: Draft, number: int, winner: Member, copy_states: CopyStates) -> None:
    copy_state = copy_states[winner]
    previous = (
        _last_generation(draft, number, copy_states) if copy_state.found else copy_state.generation
    )
    draft.unlist_copy(number, winner.slot)
    draft.give(number, winner.slot, previous, has_data=True, chosen=copy_state.found)
    draft.vnodes[number] = replace(draft.vnodes[number], target=winner.slot)


def _list_sender(draft: Draft, number: int, winner: CopyState, copy_states: CopyStates) -> None:
    """If the chosen copy ``winner`` came by a handoff, list the copy that its sender may have."""
    members = draft.members.values()
    sender = next((each for each in members if each.instance == winner.counterpart), None)
    if sender is None or winner.kind == "sent" or not winner.transfer:
        return
    if sender in copy_states:
        may_have_it = copy_states[sender].copy_id == winner.transfer
    else:
        may_have_it = draft.vnodes[number].copy_of(sender.slot) is None
    if may_have_it:
        draft.list_copy(number, Copy(sender.slot, "pending", winner.transfer))


def _keep_all(draft: Draft, number: int, copy_states: CopyStates, winner: Member | None) -> None:
    """List as kept each copy of a suspended vnode that may have writes which no other copy has."""
    vnode = draft.vnodes[number]
    for copy in vnode.copies:
        draft.list_copy(number, replace(copy, status="kept", has_lost=True))
    is_age_unknown = winner is not None and copy_states[winner].found
    for member, copy_state in copy_states.items():
        # A received copy can be newer than found data, and restored files newer than their state.
        may_be_restored = member.slot == vnode.last_owner or vnode.status_of(
            member.slot, copy_state
        )
        if copy_state.may_be_last or (copy_state.is_copy and (is_age_unknown or may_be_restored)):
            draft.list_copy(number, Copy(member.slot, "kept", copy_state.copy_id, has_lost=True))
        else:
            draft.unlist_copy(number, member.slot)


def _last_generation(draft: Draft, number: int, copy_states: CopyStates) -> int:
    """Return the highest generation of a vnode that the record or a copy of its lineage has."""
    # The next generation must match no old copy.
    own = draft.vnodes[number].generation
    used = [
        each.generation for each in copy_states.values() if lineage(each.generation) == lineage(own)
    ]
    return max([own, *used])
