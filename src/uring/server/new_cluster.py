"""Make one node the only member of a new cluster, from the state in its data directory.

Recovery (uring.server.recover) and restoring a backup (uring.server.restore) both use this.  The
old cluster ID is removed first, and the new one is written last.  No node starts in between, so an
interruption does no harm to the old cluster, and the procedure can be repeated.
"""

from __future__ import annotations

import os
import time

from uring.core.keyspace.state import Readable, Transaction
from uring.core.keyspace.state_machine import StateMachine
from uring.core.keyspace.successor_revision import REVISION_MAX, clock_revision
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.raft.types import ConfState, HardState
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.identity import ID_BYTES
from uring.server.restored_owners import replace_owners

UNFINISHED = bytes(ID_BYTES)
"""The cluster ID of a directory between :func:`begin` and :func:`finish`; no cluster has it."""
COUNTER_GAP = 1 << 32
"""The least number of revisions that are skipped if the clock is wrong."""
CLOCK_SHARE = 100
"""A wrong clock still tells which restore is the later one, so its count adds to that gap.  It is
divided by this number, so that a series of restores cannot use up the revisions."""


def require_finished(directory: DataDirectory) -> None:
    """Raise DirectoryError if :func:`finish` was not reached."""
    if directory.identity.cluster_id == UNFINISHED:
        raise DirectoryError(
            f"{directory.path}: a recovery or a restore was interrupted here; run uring recover "
            "again with the same options, or empty this directory and run uring restore again"
        )


def begin(directory: DataDirectory) -> None:
    """Detach an open directory from the cluster that its data comes from; synced on return."""
    directory.set_cluster_id(UNFINISHED, replace=True)


def first_revision(present: int, now: float) -> int:
    """Return the revision at which a new cluster continues a state of the revision ``present``."""
    by_clock = min(clock_revision(now), REVISION_MAX)
    return by_clock if by_clock > present else present + COUNTER_GAP + by_clock // CLOCK_SHARE


def renew_state(
    state: Readable, transaction: Transaction, now: float, keep_owners: bool = False
) -> None:
    """Change the keyspace so that no token of the old cluster is valid, or is assigned again."""
    machine = StateMachine()
    present = machine.revision(state)
    first = first_revision(present, now)
    machine.raise_counters(transaction, first - present)
    if not keep_owners:
        machine.raise_counters(transaction, replace_owners(state, transaction, first) - first)


def finish(directory: DataDirectory, address: str, keep_owners: bool = False) -> None:
    """Make the node at ``address`` ("host:port") the only member; synced on return.

    The state must have everything that the log has.  ``keep_owners`` leaves locks and partitions as
    they are, which is safe only if no cluster has got further.  Raises StoreFailed.
    """
    identity = directory.identity
    state = directory.state
    log = directory.log
    index = state.applied_index
    term = state.applied_term
    transaction = state.begin()
    renew_state(state, transaction, time.time(), keep_owners)
    member = MemberRecord(address, identity.instance_id)
    transaction.addresses = {identity.node_id: member.line()}
    transaction.conf_state = ConfState(voters=(identity.node_id,))
    transaction.commit(index, term)
    # Members that are added later must not replay the old members from the log.  The log begins
    # after the state, so the leader sends them a snapshot instead.
    job = state.sync(index, index)
    job.write()
    job.done()
    batch = log.prepare(HardState(term=max(log.hard_state.term, term) + 1, commit=index))
    batch.write()
    batch.done()
    directory.set_cluster_id(os.urandom(ID_BYTES), replace=True)
