"""Hand-offs: a worker gives a vnode, with its data, to the node that it is assigned to.

The worker sends the data first.  Then one small transaction names the new owner.  It has no effect
if the vnode was assigned to another node in the meantime, or if one of both processes has ended.
"""

from __future__ import annotations

from uring.core.keyspace.commands import Put, Txn
from uring.core.ring import plans
from uring.core.ring.model import Ring, RingWorker, encode_moved
from uring.core.ring.plans import NewNode, RingChange
from uring.errors import Conflict, NotFound

MOVED_MAX = 1000
"""Keys of single vnodes, after which all owners are stored again."""
ABANDON = "abandon "
"""The label of a change that takes the vnodes from a node that is gone, before its name."""


def join(ring: Ring, node: NewNode, worker: RingWorker, add: bool = True) -> Txn:
    """Return the transaction that adds the process of a node, and with ``add`` the node if missing.

    A node that was taken over is always added.  No other process of the node may be running.
    """
    plans.check_exists(ring)
    present = ring.nodes.get(plans.check_name(node.name))
    put = ring.put_worker(node.name, worker)
    if present is not None and present.is_worker:
        return Txn((ring.is_unchanged(), ring.is_worker(node.name)), (put,))
    if present is None and not add and node.name not in ring.definition.taken_over:
        # A plan that adds the node must be computed again, because the node has a process now.
        puts = (ring.put_definition(ring.definition), put)
        return Txn((ring.is_unchanged(), ring.is_worker(node.name)), puts)
    change = RingChange(add=(node,)) if present is None else RingChange(workers=(node.name,))
    txn = plans.commit(plans.plan(ring, change))
    return Txn((*txn.compares, ring.is_worker(node.name)), (*txn.then, put))


def finish(ring: Ring, vnode: int, lease: int, joined: int) -> Txn | None:
    """Return the transaction that makes the assigned node the owner, None if it is already.

    ``lease`` is that of the present owner; ``joined`` is the create revision of the process that
    has received the data.
    """
    check_vnode(ring, vnode)
    name = next((name for name, worker in ring.workers.items() if worker.lease == lease), None)
    if name is None:
        raise Conflict("the lease has expired; join the ring again")
    slot = ring.targets[vnode]
    source = ring.names.get(ring.owners[vnode])
    target = ring.names.get(slot)
    if target is None or source == target:  # all nodes may have been removed
        return None
    if source != name:
        raise Conflict(f"{name!r} does not own vnode {vnode}, but {source!r} does")
    if ring.worker_revisions.get(target) != joined:
        raise Conflict(f"{target!r} has restarted, or the vnode was reassigned; send it again")
    return Txn(
        (ring.is_unchanged(), ring.is_worker(name), ring.is_worker(target)),
        (Put(ring.key("moved", str(vnode)), encode_moved(slot, name, target)),),
    )


def abandon(ring: Ring, name: str) -> tuple[Txn, int]:
    """Return the transaction that takes the vnodes that ``name`` should hand off, and their number.

    The process of the node must have ended.
    """
    plans.check_exists(ring)
    slots = [slot for slot, each in ring.names.items() if each == plans.check_name(name)]
    if not slots:
        raise NotFound(f"the ring has no node {name!r}")
    if name in ring.workers:
        raise Conflict(f"{name!r} is still alive; stop it, and wait until its lease has expired")
    given = [vnode for vnode in ring.pending() if ring.owners[vnode] == slots[0]]
    owners = ring.owners[:]
    for vnode in given:
        owners[vnode] = ring.targets[vnode]
    # A plan that was computed before must not be stored: it may remove a node that gets vnodes now.
    txn = plans.store_owners(ring, owners, (ring.put_definition(ring.definition),))
    txn = Txn((*txn.compares, ring.is_worker(name)), txn.then, label=ABANDON + name)
    return txn, len(given)


def check_vnode(ring: Ring, vnode: int) -> None:
    """Raise an error if the ring has no such vnode."""
    plans.check_exists(ring)
    if not 0 <= vnode < ring.definition.size:
        last = ring.definition.size - 1
        raise NotFound(f"this vnode does not exist; the ring has the vnodes 0 to {last}")
