"""Computes plans.  A plan is the new assignment of vnodes after a change to a ring's nodes.

A plan is computed from a snapshot of the ring.  The transaction that stores the plan checks the
ring's revision, so an outdated plan has no effect.
"""

import hashlib
import re
from array import array
from itertools import count

from attrs import frozen
from msgspec import Struct
from msgspec.structs import replace

from uring.core.keyspace.commands import DeleteRange, Put, Txn
from uring.core.keyspace.keys import after
from uring.core.mring.model import (
    FORMAT,
    NODES_MAX,
    SIZE_MAX,
    Definition,
    Node,
    Ring,
    count_vnodes,
    different,
)
from uring.core.placement.minimal_moves import rearrange
from uring.core.placement.shares import NodeShare, Owners, unowned
from uring.errors import BadRequest, Conflict, NotFound, PreconditionFailed

STRATEGIES = ("continuous", "minimal")
REPLICAS_MAX = 16
WEIGHT_MAX = 65_535
NAME_BYTES_MAX = 255
PLAN = "plan"
"""The label of transactions that commit a plan that the client has previewed."""
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class NewNode(Struct, frozen=True):
    name: str
    weight: int = 1
    zone: str = ""
    is_worker: bool = False


class RingChange(Struct, frozen=True):
    """A set of changes to a ring's nodes, which one plan applies together."""

    add: tuple[NewNode, ...] = ()
    remove: tuple[str, ...] = ()
    weights: dict[str, int] = {}
    zones: dict[str, str] = {}
    workers: tuple[str, ...] = ()
    """The names of existing nodes that become workers, and so start handing off their vnodes."""


@frozen
class Plan:
    """The nodes and the vnode assignment that would result from a change."""

    ring: Ring
    change: RingChange
    nodes: tuple[Node, ...]
    targets: Owners
    moves: tuple[tuple[int, int, int, int], ...]
    """The ranges of vnodes that move, as (first vnode, last vnode + 1, old slot, new slot)."""

    @property
    def digest(self) -> str:
        """A hash of the plan, used to verify that the committed plan matches the preview."""
        found = hashlib.blake2b(repr(self.nodes).encode(), digest_size=8)
        found.update(self.targets)
        return found.hexdigest()


def create(ring: Ring, size: int, strategy: str, replicas: int, hold: bool = True) -> Txn:
    """Return the transaction that creates a ring without nodes."""
    if not 1 <= size <= SIZE_MAX:
        raise BadRequest(f"the size of the ring must be from 1 to {SIZE_MAX}")
    if strategy not in STRATEGIES:
        raise BadRequest(f"unknown strategy; use one of {', '.join(STRATEGIES)}")
    if not 1 <= replicas <= min(size, REPLICAS_MAX):
        raise BadRequest(
            f"replicas must be from 1 to {REPLICAS_MAX}, and at most the size of the ring"
        )
    definition = Definition(FORMAT, size, strategy, replicas, hold=hold)
    puts = ring.put_owners("target", unowned(size), unowned(0))
    return Txn((ring.is_unchanged(),), (ring.put_definition(definition), *puts))


def plan(ring: Ring, change: RingChange) -> Plan:
    """Compute the plan for ``change``.  Raise a UringError if the change is invalid."""
    check_values(change)
    _check_ring(ring, change)
    nodes = _nodes_after(ring, change)
    before = ring.targets
    if ring.definition.strategy == "continuous":
        targets = contiguous(ring.definition.size, nodes)
    else:
        targets = before[:]
        shares = [NodeShare(node.slot, node.weight, node.zone) for node in nodes]
        present = count_vnodes(before)
        loads = {node.slot: present[node.slot] for node in ring.definition.nodes}
        rearrange(targets, loads, shares, ring.definition.replicas)
    moves = moved_ranges(before, targets) if ring.definition.nodes and nodes else ()
    return Plan(ring, change, nodes, targets, moves)


def commit(found: Plan, label: str = "", abandoned: int | None = None) -> Txn:
    """Return the transaction that stores a plan.

    ``abandoned`` is the slot of a worker that loses its vnodes immediately, without a handoff.
    """
    ring = found.ring
    leaving = _leaving_after(ring, found.nodes)
    workers = {node.slot for node in (*found.nodes, *leaving) if node.is_worker}
    present = {node.name for node in found.nodes}
    taken_over = tuple(name for name in ring.definition.taken_over if name not in present)
    definition = replace(
        ring.definition, nodes=found.nodes, leaving=leaving, taken_over=taken_over[-NODES_MAX:]
    )
    puts = (
        ring.put_definition(definition),
        *ring.put_owners("target", found.targets, ring.targets),
    )
    if not workers:
        prefixes = (ring.key("owner", ""), ring.key("moved", "")) if ring.folded else ()
        deletes = (DeleteRange(each, after(each)) for each in prefixes)
        return Txn((ring.is_unchanged(),), (*puts, *deletes), label=label)
    owners = _owners_after(found, {slot for slot in workers if slot != abandoned})
    if ring.folded and owners == ring.owners:
        return Txn((ring.is_unchanged(),), puts, label=label)
    return store_owners(ring, owners, puts, label)


def store_owners(ring: Ring, owners: Owners, others: tuple[Put, ...] = (), label: str = "") -> Txn:
    """Return a transaction that stores every vnode's owner in the ``owner/CHUNK`` keys.

    The transaction also deletes the per-vnode overrides (the ``moved/VNODE`` keys), and runs the
    operations in ``others``.  It fails if any vnode has changed owner since the ring was read.
    """
    moved = ring.key("moved", "")
    return Txn(
        (ring.is_unchanged(), *ring.are_owners_unchanged()),
        (*others, *ring.put_owners("owner", owners, ring.folded), DeleteRange(moved, after(moved))),
        label=label,
    )


def _owners_after(found: Plan, workers: set[int]) -> Owners:
    """Return each vnode's owner immediately after the plan is committed.

    A worker keeps its vnodes until it hands them off.  All other vnodes move immediately.
    """
    owners = found.ring.owners[:]
    targets = found.targets
    for vnode in different(owners, targets):
        if owners[vnode] not in workers:
            owners[vnode] = targets[vnode]
    return owners


def moved_ranges(before: Owners, after: Owners) -> tuple[tuple[int, int, int, int], ...]:
    """Return the ranges that move, as (first vnode, last vnode + 1, old slot, new slot)."""
    found: list[tuple[int, int, int, int]] = []
    for vnode in different(before, after):
        source = before[vnode]
        target = after[vnode]
        if found and found[-1][1:] == (vnode, source, target):
            found[-1] = (found[-1][0], vnode + 1, source, target)
        else:
            found.append((vnode, vnode + 1, source, target))
    return tuple(found)


def contiguous(size: int, nodes: tuple[Node, ...]) -> Owners:
    """Give each node one contiguous range of vnodes.  This is the "continuous" strategy.

    With ``n`` nodes, the first ``size % n`` nodes each get one extra vnode.
    """
    if not nodes:
        return unowned(size)
    share, more = divmod(size, len(nodes))
    targets = array("H")
    for place, node in enumerate(nodes):
        targets.extend(array("H", (node.slot,)) * (share + (place < more)))
    return targets


# -- nodes -----------------------------------------------------------------------------------------


def _nodes_after(ring: Ring, change: RingChange) -> tuple[Node, ...]:
    kept = [
        replace(
            node,
            weight=change.weights.get(node.name, node.weight),
            zone=change.zones.get(node.name, node.zone),
            is_worker=node.is_worker or node.name in change.workers,
        )
        for node in ring.definition.nodes
        if node.name not in change.remove
    ]
    returning = {node.name: node for node in ring.definition.leaving}
    free = (slot for slot in count() if slot not in ring.names)
    for new in change.add:
        # A worker that was removed may still be handing off its vnodes.  If it is added again, it
        # keeps its old slot (its index in the array of owners) and remains a worker.
        if new.name in returning:
            node = replace(returning[new.name], weight=new.weight, zone=new.zone)
        else:
            # A node that already has a registered process is added as a worker.  This happens, for
            # example, if the process kept running after the node was removed.
            is_worker = new.is_worker or new.name in ring.workers
            node = Node(new.name, next(free), new.weight, new.zone, is_worker)
        kept.append(node)
    return tuple(kept)


def _leaving_after(ring: Ring, nodes: tuple[Node, ...]) -> tuple[Node, ...]:
    """Return the removed workers that must stay on record, because they may still own vnodes.

    A worker that owns nothing but is due to receive a vnode is included, because that handoff could
    finish before the plan is committed.
    """
    staying = {node.slot for node in nodes}
    candidates = [
        node
        for node in (*ring.definition.leaving, *ring.definition.nodes)
        if node.slot not in staying and node.is_worker
    ]
    used = count_vnodes(ring.owners) + count_vnodes(ring.targets) if candidates else {}
    return tuple(node for node in candidates if node.slot in used)


def check_name(name: str, what: str = "the name of a node") -> str:
    """Return ``name`` if it is valid, or else raise BadRequest."""
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise BadRequest("a string has half of a surrogate pair; send whole characters") from None
    if not 0 < size <= NAME_BYTES_MAX:
        raise BadRequest(f"{what} must have 1 to {NAME_BYTES_MAX} bytes")
    return name


def check_values(change: RingChange) -> None:
    weights = [*(new.weight for new in change.add), *change.weights.values()]
    if any(not 1 <= weight <= WEIGHT_MAX for weight in weights):
        raise BadRequest(f"a weight must be an integer from 1 to {WEIGHT_MAX}")
    zones = (*(new.zone for new in change.add), *change.zones.values())
    for zone in zones:
        if zone:
            check_name(zone, "the name of a zone")
    for name in (*(new.name for new in change.add), *change.remove, *change.weights, *change.zones):
        check_name(name)
    # A ring may already have such a name, which must still be possible to remove.
    if any(map(_CONTROL.search, (*(new.name for new in change.add), *zones))):
        raise BadRequest(
            "the name of a node or zone cannot have control characters, such as a Windows line end"
        )


def _check_ring(ring: Ring, change: RingChange) -> None:
    """Raise an error if ``change`` conflicts with itself or with the ring's current state."""
    check_exists(ring)
    added = {new.name for new in change.add}
    removed = set(change.remove)
    if len(added | removed) < len(change.add) + len(change.remove):
        raise Conflict("a node occurs twice; add or remove each node only once")
    if (added | removed) & (change.weights.keys() | change.zones.keys()):
        raise Conflict(
            "a node occurs twice; set the weight and zone of a new node where it is added"
        )
    uneven = (*change.weights.values(), *(new.weight for new in change.add))
    zones = (*change.zones.values(), *(new.zone for new in change.add))
    if ring.definition.strategy == "continuous" and (any(zones) or set(uneven) - {1}):
        raise Conflict(
            'the strategy "continuous" does not support weights and zones; use "minimal"'
        )
    for name in sorted(added & ring.nodes.keys()):
        raise Conflict(f"the ring already has the node {name!r}")
    for name in (*change.remove, *change.weights, *change.zones):
        if name not in ring.nodes:
            raise NotFound(f"the ring has no node {name!r}")
    if len(ring.nodes) + len(added) - len(removed) > NODES_MAX:
        raise Conflict(f"a ring can have at most {NODES_MAX} nodes")


def check_exists(ring: Ring) -> None:
    """Raise PreconditionFailed if the ring has no size yet."""
    if not ring.revision:
        raise PreconditionFailed(
            "the ring has no size yet; set it with POST /mring or uring ring size"
        )
