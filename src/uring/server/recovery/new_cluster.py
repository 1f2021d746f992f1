"""Turns the state in a data directory into a new single-node cluster.

Used by both a recovery (``recover.py``) and a restore (``restore.py``).  The first step
removes the old cluster ID, and the last step writes the new ID.  Between those steps, a node
refuses to start from the directory.  An interrupted run therefore can't harm the old cluster, and
is safe to retry.
"""

import os
import shutil
import time
from contextlib import closing
from pathlib import Path

from uring.core.keyspace.state import Readable, Transaction
from uring.core.keyspace.state_machine import StateMachine
from uring.core.keyspace.successor_revision import REVISION_MAX, clock_revision
from uring.raft_node.members import succession
from uring.raft_node.members.bootstrap import found_cluster
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.members.succession import Succession
from uring.raft_node.raft.types import ConfState, HardState
from uring.raft_node.store.directory import DataDirectory, explained, open_directory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.identity import ID_BYTES
from uring.server.recovery.restored_owners import replace_owners
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists

UNFINISHED = bytes(ID_BYTES)
"""The placeholder cluster ID between :func:`begin` and :func:`finish`.  No real cluster has it."""
COUNTER_GAP = 1 << 32
"""The new cluster's first revision is normally derived from the clock.  If that wouldn't exceed the
old state's revision, the first revision is the old one plus at least this gap."""
CLOCK_SHARE = 100
"""When COUNTER_GAP is used, the clock-based revision divided by this number is added on top.  This
way, restoring the same state again later gives a higher revision, even if the clock is behind.  The
division keeps repeated restores from using up the range of revisions."""


def require_finished(directory: DataDirectory) -> None:
    """Raise DirectoryError if a recovery or restore was interrupted before :func:`finish`."""
    if directory.identity.cluster_id == UNFINISHED:
        raise DirectoryError(
            f"{directory.path}: a recovery or a restore was interrupted here; run uring recover "
            "again with the same options, or uring restore with --replace"
        )


def create(path: Path, node_id: int, address: str, journal_bytes: int) -> None:
    """Create an empty cluster whose fencing tokens exceed those of any earlier one.

    ``path`` appears only once it is complete.  Raises DirectoryError.
    """
    partial = path.with_name(f"{path.name}.new")
    with explained(path):
        if exists(partial):
            shutil.rmtree(partial)
        with closing(open_directory(partial, node_id, journal_bytes=journal_bytes)) as directory:
            found_cluster(directory, address, UNFINISHED)
            index = directory.log.last_index()
            transaction = directory.state.begin()
            transaction.cluster_version = VERSION
            transaction.commit(index, directory.log.term(index))
            finish(directory, address)
        partial.rename(path)
        sync_directory(path.parent)


def begin(directory: DataDirectory) -> None:
    """Detach an open directory from its old cluster.  The change is synced before returning."""
    # The record becomes durable in the same flush that removes the old ID.
    record_replaced(directory, lineage(directory))
    directory.set_cluster_id(UNFINISHED, replace=True)


def lineage(directory: DataDirectory) -> Succession:
    """Return the directory's cluster and its predecessors."""
    record = succession.load(directory.state)
    if directory.identity.cluster_id in (b"", UNFINISHED):
        return record
    revision = StateMachine().revision(directory.state)
    return record.including(directory.identity.cluster_id.hex(), revision)


def record_replaced(directory: DataDirectory, replaced: Succession) -> None:
    state = directory.state
    transaction = state.begin()
    succession.extend(transaction, replaced)
    transaction.commit(state.applied_index, state.applied_term)
    state.write_all()


def first_revision(present: int, now: float) -> int:
    """Return the new cluster's first revision, given the old state's revision ``present``."""
    by_clock = min(clock_revision(now), REVISION_MAX)
    return by_clock if by_clock > present else present + COUNTER_GAP + by_clock // CLOCK_SHARE


def renew_state(
    state: Readable, transaction: Transaction, now: float, keep_owners: bool = False
) -> None:
    """Update the keyspace so that the old cluster's fencing tokens are never valid or reused."""
    machine = StateMachine()
    present = machine.revision(state)
    first = first_revision(present, now)
    machine.raise_counters(transaction, first - present)
    if not keep_owners:
        machine.raise_counters(transaction, replace_owners(state, transaction, first) - first)


def finish(directory: DataDirectory, address: str, keep_owners: bool = False) -> None:
    """Make the node at ``address`` ("host:port") the only member, and sync the change to disk.

    Every log entry must already be applied to the state.  If ``keep_owners`` is true, locks and
    partitions keep their owners.  That is only safe if this state includes the old cluster's last
    write.  Raises StoreFailed if a write fails.
    """
    identity = directory.identity
    state = directory.state
    log = directory.log
    index = state.applied_index
    term = state.applied_term
    transaction = state.begin()
    now = time.time()
    renew_state(state, transaction, now, keep_owners)
    succession.extend(transaction, Succession(at=now))
    member = MemberRecord(address, identity.instance_id)
    transaction.addresses = {identity.node_id: member.line()}
    transaction.conf_state = ConfState(voters=(identity.node_id,))
    transaction.commit(index, term)
    # Compact the whole log, so that a member added later receives a snapshot.  If it replayed the
    # log instead, it would apply the old cluster's membership changes.
    job = state.sync(index, index)
    job.write()
    job.done()
    batch = log.prepare(HardState(term=max(log.hard_state.term, term) + 1, commit=index))
    batch.write()
    batch.done()
    directory.set_cluster_id(succession.marked(os.urandom(ID_BYTES)), replace=True)
