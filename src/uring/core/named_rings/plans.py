"""Previews and applies an operator's changes to the weights and the workers of a named ring."""

import hashlib
from typing import Any

from msgspec.structs import replace

from uring.core.mring import plans, views
from uring.core.mring.plans import Plan, RingChange
from uring.core.named_rings.draft import Draft
from uring.core.named_rings.views import as_ring
from uring.core.recipes.rings.advice import ring_command
from uring.core.recipes.rings.record import Override
from uring.core.recipes.rings.state import RingState
from uring.errors import BadRequest, Conflict, NotFound


def preview(state: RingState, change: RingChange, form: str) -> dict[str, Any]:
    """Return the vnode moves that an operator's ``change`` would cause, without applying it."""
    planned = _plan(state, change)
    found = views.plan(planned, form)
    found["plan"].update(ring=state.name, digest=_digest(state, planned))
    return found


def commit(draft: Draft, change: RingChange, digest: str | None = None) -> None:
    """Apply an operator's change to the workers' weights, or their removal.

    ``digest`` identifies an earlier preview.  Raise Conflict if the result would differ from that.
    """
    # The draft of a restored ring is already suspended, but the state that was read is not.
    state = replace(draft.state, record=draft.record())
    if change.add:
        raise BadRequest(
            f"only join adds workers to the ring {state.name!r}; start a process that calls "
            f"client.ring({state.name!r}).join(...)"
        )
    is_known = {*change.remove, *change.weights} <= state.members.keys()
    if digest is None:
        _check(state, change)
    elif not is_known or digest != _digest(state, _plan(state, change)):
        raise Conflict("the ring has changed since the plan was made; make a new plan")
    for name, weight in (change.weights | dict.fromkeys(change.remove, 0)).items():
        member = draft.members[name]
        own = member.weight if member.override is None else member.override.own
        draft.members[name] = replace(member, weight=weight, override=Override(own, weight))
    draft.place()
    draft.forget_departed()


def _plan(state: RingState, change: RingChange) -> Plan:
    _check(state, change)
    placed = tuple(name for name in change.remove if state.members[name].weight)
    return plans.plan(as_ring(state), replace(change, remove=placed))


def _digest(state: RingState, planned: Plan) -> str:
    """Hash the vnodes' targets before and after a plan, to detect later that it is outdated."""
    # The ring's revision cannot do that, because each handoff raises it.
    facts = (state.origin, planned.ring.definition.nodes, planned.digest)
    found = hashlib.blake2b(repr(facts).encode(), digest_size=8)
    found.update(planned.ring.targets)
    return found.hexdigest()


def _check(state: RingState, change: RingChange) -> None:
    if change.zones or any(each.zone for each in change.add):
        raise BadRequest("a named ring has no zones, because it has no replicas; omit the zone")
    for name in (*change.remove, *change.weights):
        if name not in state.members:
            raise NotFound(f"the ring {state.name!r} has no worker {name!r}")
    if state.suspended:
        command = ring_command("recover", state.name)
        raise Conflict(f"the ring {state.name!r} is suspended; recover it first: {command}")
    for name in change.weights:
        if not state.members[name].weight:
            raise Conflict(
                f"{name!r} is leaving the ring, which cannot be undone; once it holds no vnodes, "
                "stop it, remove it if it is still listed, and start it again"
            )
    for name in change.remove:
        _check_removal(state, change, name)


def _check_removal(state: RingState, change: RingChange, name: str) -> None:
    if name in state.processes:
        staying = state.processes.keys() - set(change.remove)
        if not change.add and not any(state.members[each].weight for each in staying):
            raise Conflict(f"no other worker could take the vnodes of {name!r}; start one first")
    elif owned := state.count_owned(name):
        raise Conflict(
            f"{name!r} is not running, so it cannot hand over its {owned} vnodes; start it first, "
            f"or give up their data: {ring_command('abandon', state.name, name)}"
        )
