"""Finds out whether a stopped node has anything that a service would miss."""

from contextlib import closing
from pathlib import Path

from uring.core.keyspace.records import CLIENT, lease_of
from uring.core.keyspace.state import Readable
from uring.core.keyspace.state_machine import StateMachine
from uring.core.named_rings.store import PREFIX as RINGS
from uring.core.recipes.locks import lock_key
from uring.core.recipes.problems import PREFIX as PROBLEMS
from uring.core.recipes.routers import kind_of
from uring.raft_node.applier import apply_batch
from uring.raft_node.raft.types import EntryKind
from uring.raft_node.store.directory import DataDirectory, explained, has_data, open_directory
from uring.raft_node.store.failures import DirectoryError

_NODE_ID = 1


def has_user_data(path: Path) -> bool:
    """Return whether the node has keys, jobs or rings, or cannot be read."""
    if not has_data(path):
        return True
    try:
        with explained(path), closing(open_directory(path, _NODE_ID)) as directory:
            state = _latest_state(directory)
            has_keys = any(not _ends_with_its_process(*each) for each in state.iterate(CLIENT))
            return has_keys or any(state.iterate_keys(RINGS))
    except DirectoryError:
        return True


def _latest_state(directory: DataDirectory) -> Readable:
    """A killed node's last writes are only in its log.  The transaction is never committed."""
    state = directory.state
    machine = StateMachine()
    transaction = state.begin()
    for entries in directory.unapplied_batches():
        for entry in entries:
            if entry.kind is EntryKind.NORMAL and entry.data:
                apply_batch(machine, transaction, entry, state.cluster_version)
    return transaction


def _ends_with_its_process(name: bytes, record: bytes) -> bool:
    key = name.removeprefix(CLIENT)
    if not (lease := lease_of(record)):
        return False
    is_lock = key.endswith(lock_key(b"", lease))
    return is_lock or key.startswith(PROBLEMS.encode()) or kind_of(key, True) is not None
