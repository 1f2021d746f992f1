"""Finds the owners of suspended vnodes from the marks that the workers report."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec
from msgspec.structs import replace

from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings import NOBODY, Mark, expand, lineage
from uring.errors import BadRequest

_REPORT = msgspec.msgpack.Decoder(list[tuple[int, Mark]])
_FRESHNESS = {"received": 0, "sent": 1, "held": 2}
"""Orders the copies of one generation.  A sender may have served the vnode after a transfer."""


def report(
    draft: Draft, name: str, lease: int, epoch: int, marks: Sequence[tuple[int, Mark]]
) -> None:
    """Store a worker's marks, unless the ring was suspended again after it had read them."""
    if sum(length for length, _ in marks) != len(draft.vnodes):
        raise BadRequest(f"a report must have a mark for each of the {len(draft.vnodes)} vnodes")
    if epoch == draft.epoch and draft.is_running(name, lease):
        draft.reports[name] = msgspec.msgpack.encode(marks)


def may_need(draft: Draft, name: str) -> bool:
    """Return whether a worker may have a copy of a suspended vnode."""
    suspended = draft.suspended()
    if name not in draft.reports:
        return bool(suspended)
    marks = expand(_REPORT.decode(draft.reports[name]))
    return any(marks[number].is_copy for number in suspended)


def recover(draft: Draft, force: bool) -> None:
    """Give each suspended vnode to the worker that certainly has its data.

    With ``force``, also decide the doubtful vnodes, and those whose owners lack their data.
    Nothing is decided until all previous leases have ended, and all running workers have reported.
    """
    if force:
        draft.suspend(number for name in draft.processes for number in draft.state.missing(name))
    suspended = draft.suspended()
    has_all_reports = draft.processes.keys() <= draft.reports.keys()
    if not suspended or draft.state.is_waiting or not has_all_reports:
        return
    slots = {each.instance: each.slot for each in draft.members.values()}
    reports = {
        draft.members[name].instance: expand(_REPORT.decode(encoded))
        for name, encoded in draft.reports.items()
    }
    is_complete = bool(reports) and len(reports) == len(draft.members)
    for number in suspended:
        marks = {instance: each[number] for instance, each in reports.items()}
        winner = certain_owner(marks)
        is_contested = any(mark.kind == "held" for mark in marks.values())
        # Unless there are rivals, a worker that has not reported may have the only copy.
        if winner is None and force and (is_contested or is_complete):
            winner = likely_owner(marks, draft.id)
            if winner is None:
                _start_empty(draft, number, marks)
        if winner is not None:
            draft.give(number, slots[winner], marks[winner].generation, has_data=True)
            draft.vnodes[number] = replace(draft.vnodes[number], target=slots[winner])
    draft.place()
    if not draft.suspended():
        draft.discard_reports()
        draft.forget_departed()


def certain_owner(marks: Mapping[str, Mark]) -> str | None:
    """Return the instance whose copy has all acknowledged writes, or None if that is unclear."""
    found = [instance for instance, mark in marks.items() if mark.kind == "held"]
    if not found:
        found = [instance for instance in marks if _is_confirmed(instance, marks)]
    return found[0] if len(found) == 1 else None


def _is_confirmed(instance: str, marks: Mapping[str, Mark]) -> bool:
    """Return whether the other end of an interrupted handoff shows that this copy is the newest."""
    mark = marks[instance]
    other = marks.get(mark.counterpart)
    if other is None:
        return False
    if mark.kind == "sent":
        is_comparable = other.kind == "none" or lineage(other.generation) == lineage(
            mark.generation
        )
        return is_comparable and other.generation <= mark.generation
    if mark.kind == "received":
        has_dropped = other.kind in ("dropping", "dropped")
        return has_dropped and (other.generation, other.counterpart) == (mark.generation, instance)
    return False


def likely_owner(marks: Mapping[str, Mark], ring_id: int) -> str | None:
    """Return the instance with the best copy, or None if nobody has one.

    A copy from an earlier creation of the ring wins, because its rival has started out empty.
    """

    def rank(instance: str) -> tuple[bool, bool, int, int]:
        mark = marks[instance]
        is_earlier = lineage(mark.generation) != ring_id
        return mark.kind == "held", is_earlier, mark.generation, _FRESHNESS[mark.kind]

    return max((each for each, mark in marks.items() if mark.is_copy), key=rank, default=None)


def _start_empty(draft: Draft, number: int, marks: Mapping[str, Mark]) -> None:
    """Resume a vnode without data, in a generation that no mark has."""
    own = draft.vnodes[number].generation
    used = [each.generation for each in marks.values() if lineage(each.generation) == lineage(own)]
    draft.give(number, NOBODY, max([own, *used]), has_data=False)
