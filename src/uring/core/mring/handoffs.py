"""Handoffs, in which a worker passes a vnode and its data to the vnode's newly assigned node.

The worker first sends the data, and then records the new owner in a small transaction.  That
transaction fails if the vnode has been reassigned in the meantime, or if either worker's process
has lost its lease.
"""

from uring.core.keyspace.commands import Put, Txn
from uring.core.mring import plans
from uring.core.mring.model import Ring, RingWorker, encode_moved
from uring.core.mring.plans import NewNode, RingChange
from uring.errors import Conflict, NotFound

MOVED_MAX = 1000
"""Each handoff writes a ``moved/VNODE`` key.  Once there are more of these keys than this, they are
merged into the ``owner/CHUNK`` keys."""
ABANDON = "abandon "
"""The transaction that abandons a dead node's handoffs is labelled with this prefix, followed by
the node's name."""


def join(ring: Ring, node: NewNode, worker: RingWorker, add: bool = True) -> Txn:
    """Return the transaction that registers a worker process for a node.

    A node that is not in the ring is added in two cases: if ``add`` is true, or if the node was
    removed automatically because its previous process died.  The caller must ensure that no other
    process is registered for the node.
    """
    plans.check_exists(ring)
    present = ring.nodes.get(plans.check_name(node.name))
    put = ring.put_worker(node.name, worker)
    if present is not None and present.is_worker:
        return Txn((ring.is_unchanged(), ring.is_worker(node.name)), (put,))
    if present is None and not add and node.name not in ring.definition.taken_over:
        # Rewrite the definition unchanged, which bumps its revision and makes concurrent plans
        # fail.  Otherwise such a plan could add this node as a plain node, although it now has a
        # process and must be a worker.
        puts = (ring.put_definition(ring.definition), put)
        return Txn((ring.is_unchanged(), ring.is_worker(node.name)), puts)
    change = RingChange(add=(node,)) if present is None else RingChange(workers=(node.name,))
    txn = plans.commit(plans.plan(ring, change))
    return Txn((*txn.compares, ring.is_worker(node.name)), (*txn.then, put))


def finish(ring: Ring, vnode: int, lease: int, joined: int) -> Txn | None:
    """Return the transaction that completes a handoff, or None if there is nothing to hand off.

    ``lease`` is the current owner's lease.  ``joined`` identifies the process that received the
    data, by the create revision of its worker key.
    """
    check_vnode(ring, vnode)
    name = next((name for name, worker in ring.workers.items() if worker.lease == lease), None)
    if name is None:
        raise Conflict("the lease has expired; join the ring again")
    slot = ring.targets[vnode]
    source = ring.names.get(ring.owners[vnode])
    target = ring.names.get(slot)
    if target is None or source == target:  # There is no target if all nodes were removed.
        return None
    if source != name:
        raise Conflict(f"{name!r} does not own vnode {vnode}, but {source!r} does")
    if ring.worker_revisions.get(target) != joined:
        raise Conflict(f"{target!r} has restarted, or the vnode was reassigned; send it again")
    return Txn(
        (ring.is_unchanged(), ring.is_worker(name), ring.is_worker(target)),
        (Put(ring.key("moved", str(vnode)), encode_moved(slot, name, target)),),
    )


def abandon(ring: Ring, name: str) -> tuple[Txn | None, int]:
    """Return a transaction that removes a dead worker, and reassigns its vnodes without their data.

    Also return the number of those vnodes.  The transaction is None if there is nothing to do.
    Raise Conflict if the node's process is still alive.
    """
    plans.check_exists(ring)
    slots = [slot for slot, each in ring.names.items() if each == plans.check_name(name)]
    if not slots:
        raise NotFound(f"the ring has no node {name!r}")
    if name in ring.workers:
        raise Conflict(f"{name!r} is still alive; stop it, and wait until its lease has expired")
    if name not in ring.ended:  # The node never had a process, so it has no data.
        return None, 0
    given = [vnode for vnode, slot in enumerate(ring.owners) if slot == slots[0]]
    if name in ring.nodes:
        txn = plans.commit(plans.plan(ring, RingChange(remove=(name,))), abandoned=slots[0])
    elif given:
        owners = ring.owners[:]
        for vnode in given:
            owners[vnode] = ring.targets[vnode]
        # Rewrite the definition unchanged, which bumps its revision and makes concurrent plans
        # fail.  Otherwise a plan might remove a node without knowing that it just received vnodes.
        txn = plans.store_owners(ring, owners, (ring.put_definition(ring.definition),))
    else:
        return None, 0
    return Txn((*txn.compares, ring.is_worker(name)), txn.then, label=ABANDON + name), len(given)


def check_vnode(ring: Ring, vnode: int) -> None:
    """Raise NotFound if the ring has no such vnode, or PreconditionFailed if it has no size."""
    plans.check_exists(ring)
    if not 0 <= vnode < ring.definition.size:
        last = ring.definition.size - 1
        raise NotFound(f"this vnode does not exist; the ring has the vnodes 0 to {last}")
