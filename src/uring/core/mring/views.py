"""Builds the API's JSON representations of a ring."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from uring.core.mring.handoffs import check_vnode
from uring.core.mring.model import NODES_MAX, Node, Ring, count_vnodes
from uring.core.mring.plans import Plan, RingChange, check_exists
from uring.core.placement.replica_conflicts import windows_spoiled
from uring.core.placement.shares import NOBODY, NodeShare, fewest_moves, runs


def vnodes(ring: Ring) -> list[dict[str, Any]]:
    """Return every node with its vnodes, in the order in which the nodes were added."""
    return [
        {"id": node.name, "vnodes": [vnode for each in ranges for vnode in range(*each)]}
        for node, ranges in _parts(ring)
    ]


def nodes(ring: Ring, form: str, start: int = 0, count: int = NODES_MAX) -> Any:
    """Return a page of up to ``count`` nodes, starting at index ``start``."""
    check_exists(ring)
    if form == "vnodes":
        return vnodes(ring)[start : start + count]
    return {
        "revision": ring.revision,
        "size": ring.definition.size,
        "strategy": ring.definition.strategy,
        "replicas": ring.definition.replicas,
        "hold": ring.definition.hold,
        "count": len(ring.nodes),
        "nodes": [
            {
                "id": node.name,
                "weight": node.weight,
                "zone": node.zone or None,
                "load": sum(end - first for first, end in ranges),
                "ranges": [[first, end - 1] for first, end in ranges],
            }
            for node, ranges in islice(_parts(ring), start, start + count)
        ],
    }


def _parts(ring: Ring) -> Iterator[tuple[Node, list[tuple[int, int]]]]:
    ranges: dict[int, list[tuple[int, int]]] = {node.slot: [] for node in ring.definition.nodes}
    for slot, first, end in runs(ring.targets):
        if slot != NOBODY:
            ranges[slot].append((first, end))
    return ((node, ranges[node.slot]) for node in ring.definition.nodes)


def vnode(ring: Ring, number: int) -> dict[str, Any]:
    """Return a vnode's current owner, its assigned node, and the nodes that hold its replicas."""
    check_vnode(ring, number)
    size = ring.definition.size
    replicas = ring.definition.replicas
    slots = [ring.targets[(number + step) % size] for step in range(replicas)]
    return {
        **_handoff(ring, number),
        "replicas": [ring.names[slot] for slot in slots if slot != NOBODY],
    }


def _handoff(ring: Ring, number: int) -> dict[str, Any]:
    owner = ring.names.get(ring.owners[number])
    target = ring.names.get(ring.targets[number])
    found: dict[str, Any] = {"vnode": number, "state": "owned", "owner": owner, "target": target}
    if owner != target:
        worker = ring.workers.get(target or "")
        found["state"] = "pending"
        found["address"] = "" if worker is None else worker.address
        found["joined"] = ring.worker_revisions.get(target or "", 0)
        found["began"] = ring.read_at
    return found


def handoffs(ring: Ring, source: str, start: int, count: int) -> dict[str, Any]:
    """Return the ring's workers, and a page of pending handoffs starting at vnode ``start``."""
    check_exists(ring)
    pending = list(ring.pending())
    wanted = (
        each
        for each in pending
        if each >= start and source in ("", ring.names.get(ring.owners[each]))
    )
    owned = count_vnodes(ring.owners)
    members = [*ring.definition.nodes, *ring.definition.leaving]
    return {
        "revision": ring.revision,
        "nodes": [
            {
                "node": node.name,
                "address": ring.workers[node.name].address if node.name in ring.workers else "",
                "alive": node.name in ring.workers,
                "vnodes": owned[node.slot],
            }
            for node in members
            if node.is_worker
        ],
        "waiting": len(pending),
        "handoffs": [_handoff(ring, each) for each in islice(wanted, count)],
    }


def plan(found: Plan, form: str) -> dict[str, Any]:
    """Return a preview of a plan.  The client sends back the ``plan`` field to commit it."""
    ring = found.ring
    after = {node.slot: node.name for node in found.nodes}
    names = {**ring.names, **after}
    before = count_vnodes(ring.targets)
    loads = count_vnodes(found.targets)
    replicas = ring.definition.replicas
    shares = [NodeShare(node.slot, node.weight, node.zone) for node in found.nodes]
    present = {node.slot: before[node.slot] for node in ring.definition.nodes}
    return {
        "revision": ring.revision,
        "moves": sum(end - first for first, end, _, _ in found.moves),
        "minimum": fewest_moves(ring.definition.size, shares, present),
        "loads": {
            "before": {node.name: before[node.slot] for node in ring.definition.nodes},
            "after": {node.name: loads[node.slot] for node in found.nodes},
        },
        "violations": {
            "before": windows_spoiled(ring.targets, replicas),
            "after": windows_spoiled(found.targets, replicas),
        },
        "relocations": relocations(
            [
                (first, end, names[source], names[target])
                for first, end, source, target in found.moves
            ],
            form,
        ),
        "plan": {"revision": ring.revision, "digest": found.digest, **change(found.change)},
    }


def change(found: RingChange) -> dict[str, Any]:
    add = [{"name": new.name, "weight": new.weight, "zone": new.zone} for new in found.add]
    remove = list(found.remove)
    return {"add": add, "remove": remove, "weights": found.weights, "zones": found.zones}


def relocations(moves: list[tuple[int, int, str, str]], form: str = "vnodes") -> dict[str, Any]:
    """Group the moved vnodes by source node, and then by destination node."""
    found: dict[str, Any] = {}
    for first, end, source, target in moves:
        targets = found.setdefault(source, {"destinations": {}})["destinations"]
        listed = targets.setdefault(target, [])
        if form == "ranges":
            listed.append([first, end - 1])
        else:
            listed.extend(range(first, end))
    return found
