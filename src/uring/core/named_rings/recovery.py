"""Finds the owners of suspended vnodes from the marks that the workers report."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from uring.core.named_rings.copies import keep_found
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings import (
    NOBODY,
    PROVISIONAL,
    Copy,
    CopyStatus,
    DoubtfulVnode,
    Mark,
    Member,
    ReportedCopy,
    Vnode,
    base_generation,
    expand,
    lineage,
)
from uring.errors import BadRequest, Conflict

Marks: TypeAlias = Mapping[Member, Mark]
"""The reported marks of one vnode."""

_REPORT = msgspec.msgpack.Decoder(list[tuple[int, Mark]])
_FRESHNESS = {"received": 0, "sent": 1, "held": 2}
"""Orders the copies of one generation.  A sender may have served the vnode after a transfer."""


def report(
    draft: Draft,
    name: str,
    lease: int,
    epoch: int,
    marks: Sequence[tuple[int, Mark]],
    is_empty: bool = False,
) -> None:
    """Store a worker's marks, unless the ring was suspended again after it had read them."""
    if sum(length for length, _ in marks) != len(draft.vnodes):
        raise BadRequest(f"a report must have a mark for each of the {len(draft.vnodes)} vnodes")
    if epoch == draft.epoch and draft.is_running(name, lease):
        draft.reports[name] = msgspec.msgpack.encode(marks)
        draft.processes[name] = replace(draft.processes[name], is_empty=is_empty)
        kept = [(number, it) for number, it in _found_ids(expand(marks)) if it != PROVISIONAL]
        keep_found(draft, draft.members[name].slot, kept)


def _found_ids(marks: Sequence[Mark]) -> list[tuple[int, str]]:
    return [(number, mark.found) for number, mark in enumerate(marks) if mark.found]


def may_need(draft: Draft, name: str) -> bool:
    """Return whether a worker may have a copy of a suspended vnode."""
    suspended = draft.suspended()
    if name not in draft.reports:
        return bool(suspended)
    marks = expand(_REPORT.decode(draft.reports[name]))
    return any(marks[number].has_data for number in suspended)


def recover(draft: Draft, force: bool, prefer: str | None = None) -> None:
    """Give each suspended vnode to the worker that certainly has its data.

    With ``force``, also decide the doubtful vnodes, and those whose owners lack their data.  The
    worker ``prefer`` then wins wherever it has a served or found copy, even one that has lost.
    Nothing is decided until all previous leases have ended, and all running workers have reported.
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
    has_provisional = False
    for number in suspended:
        marks = {member: each[number] for member, each in reports.items()}
        if winner := certain_owner(draft.vnodes[number], marks, draft.lists_copies):
            _resume(draft, number, winner, marks)
            _list_sender(draft, number, marks[winner], marks)
        elif force and any(mark.found == PROVISIONAL for mark in marks.values()):
            has_provisional = True
        elif force and _can_force(draft, marks):
            _force(draft, number, marks, prefer)
    draft.place()
    if has_provisional and not draft.keeps_found:
        start_survey(draft, keeps_found=True)
    if not draft.suspended():
        end_survey(draft)
        draft.forget_departed()


def set_aside_unheld(draft: Draft) -> list[int]:
    """Return the suspended vnodes that no worker holds, and keep their other copies."""
    reports = _decode_reports(draft)
    unheld = []
    for number in draft.suspended():
        vnode = draft.vnodes[number]
        marks = {member: _without_leftovers(each[number]) for member, each in reports.items()}
        if not any(_may_be_current(vnode, *each) for each in marks.items()):
            _set_aside_all(draft, number, marks)
            unheld.append(number)
    return unheld


def _without_leftovers(mark: Mark) -> Mark:
    """Ignore what another program has written after a drop, as a handoff would."""
    return replace(mark, found="") if (mark.kind, mark.found) == ("dropped", PROVISIONAL) else mark


def _may_be_current(vnode: Vnode, member: Member, mark: Mark) -> bool:
    if _is_set_aside(vnode, member, mark) or _predates_order(vnode, mark):
        return False
    return mark.kind == "held" or bool(mark.found)


def _predates_order(vnode: Vnode, mark: Mark) -> bool:
    return vnode.order is not None and mark.is_copy and mark.is_covered_by(vnode.generation - 1)


def _set_aside_all(draft: Draft, number: int, marks: Marks) -> None:
    _keep_all(draft, number, marks, None)
    generation = _last_generation(draft, number, marks)
    draft.vnodes[number] = replace(draft.vnodes[number], generation=generation)


def start_survey(draft: Draft, keeps_found: bool) -> None:
    """Ask the running workers for new reports, because files may have been restored meanwhile."""
    # A worker that is down cannot promise to keep the data that it has found.
    of_absent = {
        name: encoded
        for name, encoded in draft.reports.items()
        if name not in draft.processes
        and all(mark.found != PROVISIONAL for _, mark in _REPORT.decode(encoded))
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
    """Return what a forced recovery would do with each vnode that a plain one cannot resume."""
    reports = _decode_reports(draft)
    for member, reported in reports.items():  # the recovery's own survey would list them
        keep_found(draft, member.slot, _found_ids(reported))
    _reopen_doubts(draft, prefer)
    doubtful: list[DoubtfulVnode] = []
    for number in draft.suspended():
        vnode = draft.vnodes[number]
        marks = {it: each[number] for it, each in reports.items()}
        if certain_owner(vnode, marks, draft.lists_copies):
            continue
        can_force = _can_force(draft, marks)
        winner = likely_owner(vnode, marks, draft.id, prefer) if can_force else None
        without_copy: Literal["backup", "empty"] = "backup" if vnode.order else "empty"
        doubtful.append(
            {
                "vnode": number,
                "copies": _describe_copies(draft, vnode, marks),
                "outcome": "copy" if winner else without_copy if can_force else "unknown",
                "choice": None if winner is None else winner.name,
            }
        )
    return doubtful


def _describe_copies(draft: Draft, vnode: Vnode, marks: Marks) -> list[ReportedCopy]:
    lineages = {lineage(mark.generation) for mark in marks.values() if mark.is_copy}
    copies: list[ReportedCopy] = [
        {
            "worker": member.name,
            "kind": mark.kind,
            "generation": mark.generation - base_generation(lineage(mark.generation)),
            "is_from_original_ring": draft.id in lineages - {lineage(mark.generation)},
            "status": vnode.status_of(member.slot, mark),
        }
        for member, mark in marks.items()
        if mark.is_copy
    ]
    for member, mark in marks.items():
        if mark.found:
            status = None if mark.found == PROVISIONAL else vnode.status_of(member.slot, mark)
            copies.append(_of_unknown_age(member, "found", status))
    for member in draft.members.values() if vnode.copies else ():
        if member not in marks and (listed := vnode.copy_of(member.slot)):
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


def _decode_reports(draft: Draft) -> dict[Member, list[Mark]]:
    return {draft.members[it]: expand(_REPORT.decode(each)) for it, each in draft.reports.items()}


def _reopen_doubts(draft: Draft, prefer: str | None) -> None:
    """Suspend the vnodes that have an owner, but that a forced recovery must decide again."""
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


def certain_owner(vnode: Vnode, marks: Marks, lists_copies: bool) -> Member | None:
    """Return the worker whose copy has all acknowledged writes, or None if that is unclear."""
    if vnode.is_disputed:
        return None
    eligible = [each for each, mark in marks.items() if not _is_set_aside(vnode, each, mark)]
    eligible = [each for each in eligible if not _predates_order(vnode, marks[each])]
    found = [each for each in eligible if marks[each].kind == "held"]
    found = found or [each for each in eligible if _is_confirmed(each, marks)]
    if len(found) != 1:
        return None
    best = marks[found[0]]
    others = (marks[each] for each in eligible if each is not found[0])
    return None if any(_is_rival(it, best, lists_copies) for it in others) else found[0]


def _is_rival(mark: Mark, best: Mark, lists_copies: bool) -> bool:
    if mark.was_served:
        return not _was_sent_to(mark, best, lists_copies)
    return mark.is_copy and mark.may_be_last and not mark.is_covered_by(best.generation)


def _is_set_aside(vnode: Vnode, member: Member, mark: Mark) -> bool:
    return vnode.status_of(member.slot, mark) not in (None, "pending")


def _was_sent_to(mark: Mark, later: Mark, lists_copies: bool) -> bool:
    """Return whether the copy ``later`` has all the writes of the copy ``mark``."""
    if mark.kind != "sent":
        return False
    if mark.transfer and mark.transfer == later.transfer:
        return True
    # Until the ring is upgraded, a commit counts as the confirmation.
    is_related = lineage(mark.generation) == lineage(later.generation)
    return not lists_copies and is_related and mark.generation < later.generation


def _is_confirmed(member: Member, marks: Marks) -> bool:
    """Return whether the other end of an interrupted handoff shows that this copy is the newest."""
    mark = marks[member]
    if not mark.is_copy:
        return False
    other = next((marks[each] for each in marks if each.instance == mark.counterpart), None)
    if other is None:
        return False
    if mark.kind == "sent":
        if other.found:  # the receiver's files may be newer than its marks
            return False
        return other.kind == "none" or other.is_covered_by(mark.generation)
    has_dropped = other.kind in ("dropping", "dropped")
    is_for_it = (other.generation, other.counterpart) == (mark.generation, member.instance)
    return has_dropped and is_for_it


def _can_force(draft: Draft, marks: Marks) -> bool:
    """Unless a held copy is reported, a worker that has not reported may have the only one."""
    is_complete = bool(marks) and len(marks) == len(draft.members)
    return is_complete or any(mark.kind == "held" for mark in marks.values())


def likely_owner(vnode: Vnode, marks: Marks, ring_id: int, prefer: str | None) -> Member | None:
    """Return the worker with the best copy, or None if nobody has one."""

    def rank(member: Member) -> tuple[int, ...]:
        mark = marks[member]
        listed = vnode.copy_of(member.slot)
        return (
            member.name == prefer and mark.may_be_last,
            mark.is_copy,
            listed is None or listed.id != mark.copy_id or not listed.has_lost,
            *(_rank_found(vnode, member, mark) if mark.found else _rank_marked(mark, ring_id)),
        )

    def is_candidate(member: Member) -> bool:
        mark = marks[member]
        is_overruled = vnode.order is not None and (
            _predates_order(vnode, mark) or _is_set_aside(vnode, member, mark)
        )
        return mark.has_data and (member.name == prefer or not is_overruled)

    return max(filter(is_candidate, marks), key=rank, default=None)


def _rank_marked(mark: Mark, ring_id: int) -> tuple[int, ...]:
    return (
        # A copy from an earlier creation of the ring wins, because its rival started out empty.
        lineage(mark.generation) != ring_id,
        mark.generation,
        _FRESHNESS[mark.kind],
        # Likewise, a copy that came from another worker beats one that may have begun here.
        bool(mark.counterpart),
    )


def _rank_found(vnode: Vnode, member: Member, mark: Mark) -> tuple[int, ...]:
    """An earlier owner probably has only leftovers, or a backup from before the vnode moved."""
    return member.slot == vnode.last_owner, mark.kind != "dropped"


# -- resuming a vnode ------------------------------------------------------------------------------


def _force(draft: Draft, number: int, marks: Marks, prefer: str | None) -> None:
    winner = likely_owner(draft.vnodes[number], marks, draft.id, prefer)
    if winner is None and (order := draft.vnodes[number].order) is not None:
        _set_aside_all(draft, number, marks)
        draft.order(number, NOBODY, replace(order, kind="load", manifest=0))
        return
    _keep_all(draft, number, marks, winner)
    if winner is None:
        draft.give(number, NOBODY, _last_generation(draft, number, marks), has_data=False)
    else:
        _resume(draft, number, winner, marks)


def _resume(draft: Draft, number: int, winner: Member, marks: Marks) -> None:
    mark = marks[winner]
    previous = _last_generation(draft, number, marks) if mark.found else mark.generation
    draft.unlist_copy(number, winner.slot)
    draft.give(number, winner.slot, previous, has_data=True, chosen=mark.found)
    draft.vnodes[number] = replace(draft.vnodes[number], target=winner.slot)


def _list_sender(draft: Draft, number: int, winner: Mark, marks: Marks) -> None:
    """List the copy from which the winner's came, because its sender may still have it."""
    members = draft.members.values()
    sender = next((each for each in members if each.instance == winner.counterpart), None)
    if sender is None or winner.kind == "sent" or not winner.transfer:
        return
    if sender in marks:
        may_have_it = marks[sender].copy_id == winner.transfer
    else:
        may_have_it = draft.vnodes[number].copy_of(sender.slot) is None
    if may_have_it:
        draft.list_copy(number, Copy(sender.slot, "pending", winner.transfer))


def _keep_all(draft: Draft, number: int, marks: Marks, winner: Member | None) -> None:
    """List every copy that may be the last as kept, even if its worker has not reported."""
    vnode = draft.vnodes[number]
    for copy in vnode.copies:
        draft.list_copy(number, replace(copy, status="kept", has_lost=True))
    is_age_unknown = winner is not None and marks[winner].found
    for member, mark in marks.items():
        # A received copy can be newer than found data, and restored files newer than their mark.
        may_be_restored = member.slot == vnode.last_owner or vnode.status_of(member.slot, mark)
        if mark.may_be_last or (mark.is_copy and (is_age_unknown or may_be_restored)):
            draft.list_copy(number, Copy(member.slot, "kept", mark.copy_id, has_lost=True))
        else:
            draft.unlist_copy(number, member.slot)


def _last_generation(draft: Draft, number: int, marks: Marks) -> int:
    """Return the highest generation in use, so that the next one matches no mark."""
    own = draft.vnodes[number].generation
    used = [each.generation for each in marks.values() if lineage(each.generation) == lineage(own)]
    return max([own, *used])
