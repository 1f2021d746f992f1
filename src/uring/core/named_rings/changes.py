"""The changes that workers and operators make to a named ring, apart from a recovery.

Each function changes a :class:`Draft`, or raises an error.  A worker's request names its lease and
the generations that it has seen, so a late duplicate changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from attrs import frozen
from msgspec.structs import replace

from uring.core.named_rings import recovery
from uring.core.named_rings.draft import Draft
from uring.core.recipes.rings import (
    Member,
    Memory,
    Parties,
    Process,
    Record,
    Vnode,
    base_generation,
    ring_command,
)
from uring.errors import BadRequest, Conflict, NotFound

ABANDONED_MAX = 1024


@frozen
class Applicant:
    """A process that wants to join."""

    name: str
    instance: str
    weight: int
    ttl: float
    process: Process
    memory: Memory | None
    """None if its directory is new."""
    held: Sequence[int]
    """The vnodes that its directory marks as held."""


def new_record(ring_id: int, cluster: str, size: int, hold: bool) -> Record:
    return Record(ring_id, cluster, hold, ((size, Vnode(base_generation(ring_id))),))


def check_definition(draft: Draft, size: int, hold: bool, advice: str) -> None:
    if (len(draft.vnodes), draft.hold) != (size, hold):
        raise Conflict(
            f"the ring {draft.state.name!r} has {len(draft.vnodes)} vnodes and hold={draft.hold}, "
            f"not {size} and hold={hold}; {advice}"
        )


def adopt(draft: Draft, origin: str, new_id: int) -> None:
    """Take over a ring that another cluster has written, as after a restore or a copy."""
    draft.succeed(origin)
    draft.discard_reports()
    if not draft.hold:
        draft.id = new_id
        draft.members = {}
        draft.vnodes = [Vnode(base_generation(new_id))] * len(draft.vnodes)


def join(draft: Draft, applicant: Applicant) -> None:
    name = applicant.name
    memory = applicant.memory
    if draft.state.has_lease(name, applicant.process.lease):
        return
    if name in draft.processes:
        raise Conflict(f"another process has joined as {name!r}; stop it, or use another name")
    if applicant.instance in draft.abandoned:
        raise Conflict(
            f"the worker {name!r} was abandoned, so its data is out of date; to start afresh, "
            "delete both its data and its directory"
        )
    is_foreign = memory is not None and not memory.leads_to(draft.state)
    if memory is not None:
        check_definition(draft, memory.size, memory.hold, "this directory belongs to another ring")
        if is_foreign:
            _distrust(draft, memory, applicant.held)
    _admit(draft, applicant, is_foreign)
    # The recovery places the vnodes once it knows where they are, so that none moves needlessly.
    if not (is_foreign and draft.suspended()):
        draft.place()


def _distrust(draft: Draft, memory: Memory, held: Sequence[int]) -> None:
    """Stop relying on the ring's state where a returning worker may know better."""
    _check_numbers(draft, held)
    remembered_ttl = max((each.ttl for each in memory.members), default=0.0)
    is_known = memory.origin in draft.predecessors
    if not is_known or remembered_ttl > draft.longest_ttl():
        draft.wait_seconds = max(draft.wait_seconds, remembered_ttl)
    if not is_known:
        draft.succeed(memory.origin)
    if not draft.hold:
        return
    # Only a held copy could change the outcome of a recovery that has already taken place.
    draft.suspend(held)
    if draft.suspended():
        for each in memory.members:
            if each.name not in draft.members and each.instance not in draft.abandoned:
                draft.members[each.name] = replace(each, slot=draft.free_slot(), weight=0)


def _admit(draft: Draft, applicant: Applicant, is_foreign: bool) -> None:
    name = applicant.name
    previous = draft.members.get(name)
    is_other = previous is not None and previous.instance != applicant.instance
    if previous is not None and (is_other or is_foreign):
        owned = draft.owned_by(previous)
        if not draft.hold:
            draft.release(owned)
        elif owned and is_other:
            command = ring_command("abandon", draft.state.name, name)
            raise Conflict(
                f"the worker {name!r} owns {len(owned)} vnodes, whose data is not in this "
                "directory; start it with its own data and directory.  If they are lost, give "
                f"the data up, and start the worker again: {command}"
            )
    if is_other:
        draft.reports.pop(name, None)
    slot = draft.free_slot() if previous is None else previous.slot
    weight = applicant.weight
    override = None if previous is None or is_other else previous.override
    if override is not None and weight:  # a worker that is leaving joins with the weight 0
        if weight == override.own:
            weight = override.weight
        else:
            override = None
    draft.members[name] = Member(name, applicant.instance, slot, weight, applicant.ttl, override)
    draft.processes[name] = applicant.process


def begin(draft: Draft, name: str, lease: int, vnodes: Sequence[tuple[int, int]]) -> None:
    """Record that an owner holds its new vnodes, so that their data must be kept from now on."""
    _check_numbers(draft, (number for number, _ in vnodes))
    if draft.is_running(name, lease):
        for number, generation in vnodes:
            if draft.state.is_owner(name, number, generation):
                draft.vnodes[number] = replace(draft.vnodes[number], phase="begun")


def commit(draft: Draft, parties: Parties, vnodes: Sequence[tuple[int, int]]) -> None:
    """Make the receiver the owner of the vnodes that it has received."""
    _check_numbers(draft, (number for number, _ in vnodes))
    draft.relies_on += [parties.sender, parties.receiver]
    for number, generation in vnodes:
        if parties.may_commit(draft.state, number, generation):
            draft.give(number, draft.members[parties.receiver].slot, generation, has_data=True)


def announce(
    draft: Draft, name: str, lease: int, missing: Sequence[tuple[int, int]], settled: int
) -> None:
    _check_numbers(draft, (number for number, _ in missing))
    if draft.is_running(name, lease):
        process = draft.processes[name]
        draft.processes[name] = replace(process, missing=tuple(missing), settled=settled)


def leave(draft: Draft, name: str, instance: str, lease: int) -> bool:
    """Move a worker's vnodes to others.  Once it has none, remove it, and return True.

    Only a request with the worker's lease removes it.
    """
    member = draft.members.get(name)
    if member is None or member.instance != instance:
        return False
    if member.weight:
        if not any(draft.members[each].weight for each in draft.processes if each != name):
            raise Conflict(f"no other worker could take the vnodes of {name!r}; start one first")
        draft.set_weight(name, 0)
        draft.place()
    if not draft.is_running(name, lease) or draft.owned_by(member):
        return False
    if recovery.may_need(draft, name):
        return False
    del draft.processes[name]
    draft.forget_departed()
    return True


def abandon(draft: Draft, name: str) -> int:
    """Remove a dead worker, and reassign its vnodes without their data.  Return their number."""
    member = draft.members.pop(name, None)
    if member is None:
        raise NotFound(f"the ring {draft.state.name!r} has no worker {name!r}")
    if name in draft.processes:
        raise Conflict(f"{name!r} is still alive; stop it, and wait until its lease has expired")
    owned = draft.owned_by(member)
    draft.release(owned)
    draft.reports.pop(name, None)
    if draft.hold:
        draft.abandoned = (*draft.abandoned, member.instance)[-ABANDONED_MAX:]
    draft.place()
    return len(owned)


def _check_numbers(draft: Draft, numbers: Iterable[int]) -> None:
    size = len(draft.vnodes)
    if not all(0 <= number < size for number in numbers):
        raise BadRequest(f"the ring has only the vnodes 0 to {size - 1}")
