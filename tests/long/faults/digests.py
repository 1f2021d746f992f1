"""Compares the whole state of the replicas, including the parts that clients cannot read."""

from contextlib import closing

from tests.long.faults.nodes import STOP_SECONDS, Cluster
from tests.support.waiting import TimedOut
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.failures import DirectoryError, StoreFailed

ATTEMPTS = 5


async def compare_digests(cluster: Cluster, stop_seconds: float = STOP_SECONDS) -> None:
    """Stop the nodes, and compare their directories.  Raises TimedOut.

    If they have not stopped at the same index, they are started and stopped again.
    """
    for _ in range(ATTEMPTS):
        await cluster.settle()
        leader = cluster.leader()
        # The leader stops last, because a new leader would append an entry.
        for slot in sorted(cluster.inhabited(), key=lambda slot: slot is leader):
            await cluster.stop(slot, stop_seconds)
        indexes, digests = set(), {}
        for slot in cluster.inhabited():
            try:
                with closing(open_directory(slot.data, slot.node_id)) as directory:
                    indexes.add(directory.state.applied_index)
                    digests[slot.node_id] = StateMachine().digest(directory.state).hex()
            except (DirectoryError, StoreFailed) as problem:
                raise TimedOut(f"node {slot.node_id} has no digest: {problem}") from problem
        if len(indexes) == 1:
            if len(set(digests.values())) == 1:
                cluster.history.note(f"{len(digests)} equal digests at index {indexes.pop()}")
            else:
                cluster.history.violated(f"the nodes have different digests: {digests}")
            return
        cluster.history.note(f"the nodes have stopped at different indexes: {indexes}")
    raise TimedOut(f"the nodes did not stop at the same index in {ATTEMPTS} attempts")
