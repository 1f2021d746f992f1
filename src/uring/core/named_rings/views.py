"""Converts a named ring to the model of the built-in ring "mring", to reuse its plans and views."""

from array import array
from typing import Any

from uring.core.mring import views
from uring.core.mring.model import FORMAT, Definition, Node, Ring, RingWorker
from uring.core.recipes.rings.record import NOBODY
from uring.core.recipes.rings.state import RingState


def as_ring(state: RingState) -> Ring:
    """Convert a named ring to the read-only model of the built-in ring, which plans work on."""
    members = [Node(it.name, it.slot, it.weight, is_worker=True) for it in state.members.values()]
    nodes = tuple(each for each in members if each.weight)
    leaving = tuple(each for each in members if not each.weight)
    slots = {each.slot for each in nodes}
    targets = [
        vnode.target if vnode.target in slots and vnode.phase != "suspended" else NOBODY
        for vnode in state.vnodes
    ]
    return Ring(
        state.name,
        state.read_at,
        state.revision,
        Definition(FORMAT, len(targets), "minimal", 1, nodes, leaving, state.record.hold),
        targets=array("H", targets),
        folded=array("H", [vnode.owner for vnode in state.vnodes]),
        workers={
            name: RingWorker(process.lease, state.members[name].instance, process.address)
            for name, process in state.processes.items()
        },
    )


def vnode(state: RingState, number: int) -> dict[str, Any]:
    """Describe a vnode for the API, with the ``value`` that its owner passed to ``join``."""
    found = views.vnode(as_ring(state), number)
    if state.vnodes[number].phase == "suspended":
        found["state"] = "suspended"
    process = state.processes.get(found["owner"])
    found["value"] = None if process is None else process.value
    return found
