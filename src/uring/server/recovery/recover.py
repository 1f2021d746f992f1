"""Recovers from permanent loss of quorum by making one surviving node the only member.

Recovery loses any acknowledged writes that were never replicated to this node.  As a precaution,
the data directory is copied first.  The result is a cluster with a new ID (see
uring.server.recovery.new_cluster), so old members can't accidentally join it with their old data.
"""

import os
import shutil
import socket
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.applier import apply_batch
from uring.raft_node.members.cluster_version import VERSION, require_support
from uring.raft_node.members.member import MemberRecord, decode_member, load_member
from uring.raft_node.peers.address import parse
from uring.raft_node.raft.membership import decode_conf_change
from uring.raft_node.raft.types import ConfChangeKind, Entry, EntryKind
from uring.raft_node.store.directory import JOURNAL, DataDirectory, has_format_1, open_directory
from uring.raft_node.store.failures import StoreFailed
from uring.raft_node.store.file_permissions import DIRECTORY_MODE
from uring.raft_node.store.transaction import StateTransaction
from uring.server.recovery import new_cluster
from uring.server.recovery.data_replacement import MARKER
from uring.server.run_as_owner import as_owner
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists

CONNECT_SECONDS = 1.0

WARNING = """\
The log of node {node} ends with entry {index} of term {term}.  Its members are {members}.

With --yes, this node becomes the only member of a new cluster, with everything in its own log.
  - Writes that other members acknowledged and that never reached this node are lost.
  - No old member may run again with its old data: move the data directory of each away, start it
    with --peer, and add it.
  - Do this on one node only.  Run this command without --yes on every node that survived, and
    choose the one whose log ends with the highest term, and among equal terms the highest entry.
If a majority of the members can be started again with their data, start them instead.{alive}"""

ALIVE = """

Something listens at {addresses}.  If these are the old members, the quorum is not lost: do not
recover, but start this node as usual."""


def copy_directory(path: Path) -> Path:
    """Make a durable copy of the directory next to it, and return the copy's path.

    Raises OSError if copying fails, after removing the incomplete copy.
    """
    owner = path.stat()
    # Under systemd, the data directory can be a symlink into a private directory.  Resolve the
    # link, so that the copy is created in that directory too and stays hidden from other users.
    real = path.resolve() if path.is_symlink() else path
    copy = real.with_name(f"{real.name}.backup-{time.strftime('%Y%m%dT%H%M%S')}")
    partial = copy.with_name(f"{copy.name}.partial")
    try:
        shutil.copytree(path, partial)
        # Don't inherit the original directory's permissions, which an earlier release may have set
        # differently.
        partial.chmod(DIRECTORY_MODE)
        for each in (partial, *partial.rglob("*")) if os.geteuid() == 0 else ():
            os.chown(each, owner.st_uid, owner.st_gid)
        os.sync()
        partial.rename(copy)
        os.sync()
    except OSError as problem:
        shutil.rmtree(partial, ignore_errors=True)
        # shutil.Error carries a list of (source, destination, reason) tuples.
        reason = problem.args[0][0][2] if isinstance(problem, shutil.Error) else problem
        raise OSError(f"{path} cannot be copied to {copy}: {reason}; nothing was changed") from None
    return copy


def members_of(directory: DataDirectory) -> dict[int, MemberRecord]:
    """Return the members by node ID, including unapplied membership changes."""
    lines = directory.state.member_addresses
    members = {node_id: load_member(line) for node_id, line in lines.items()}
    for entry in (each for entries in directory.unapplied_batches() for each in entries):
        if entry.kind is EntryKind.NORMAL:
            continue
        change = decode_conf_change(entry.data)
        if change.context:
            about = decode_member(change.context)
            members[about.node_id] = about.member
        for step in change.changes:
            if step.kind is ConfChangeKind.REMOVE_NODE:
                members.pop(step.node_id, None)
    return members


def apply_log(directory: DataDirectory) -> int:
    """Apply every log entry, and return the last index.

    Entries that aren't known to be committed are applied too, because the leader may have committed
    them and failed before telling this node.  The membership is about to be replaced, so membership
    entries are skipped, except for the cluster version that they contain.
    """
    machine = StateMachine()
    state = directory.state
    for entries in directory.unapplied_batches():
        transaction = state.begin()
        for entry in entries:
            if entry.kind is not EntryKind.NORMAL:
                _apply_version(transaction, state.cluster_version, entry)
            elif entry.data:
                apply_batch(machine, transaction, entry, state.cluster_version)
        transaction.commit(entries[-1].index, entries[-1].term)
        if state.wants_write:
            state.write_all()
    return state.applied_index


def _apply_version(transaction: StateTransaction, present: int, entry: Entry) -> None:
    context = decode_conf_change(entry.data).context
    version = decode_member(context).cluster_version if context else 0
    require_support(version, VERSION)
    if version > present:
        transaction.cluster_version = version


def recover(directory: DataDirectory, advertise: str | None) -> None:
    """Make the node that owns the open ``directory`` the only member of a new cluster.

    It is safe to retry after an interruption at any step.  Raises ValueError if the directory has
    no cluster data or the node's address is unknown, and StoreFailed if a write fails.
    """
    identity = directory.identity
    if not identity.cluster_id or not directory.log.last_index():
        raise ValueError(
            f"{directory.path} holds no data of a cluster, so there is nothing to recover; check "
            "that its disk is mounted, or restore a backup (uring restore)"
        )
    address = advertise or members_of(directory).get(identity.node_id, MemberRecord("")).address
    if not address:
        raise ValueError("the address of this node is not known; add --advertise HOST:PORT")
    new_cluster.begin(directory)
    apply_log(directory)
    new_cluster.finish(directory, address)


@contextmanager
def opened(path: Path, node_id: int) -> Iterator[DataDirectory]:
    """Open a stopped node's data directory.

    Raises ValueError if ``path`` isn't a data directory, or DirectoryError if it can't be opened.
    """
    if not exists(path / JOURNAL):
        raise ValueError(f"{path} is not the data directory of a node; add --data-dir DIR")
    with as_owner(path) as place, closing(open_directory(place, node_id)) as directory:
        require_support(directory.state.cluster_version, VERSION)
        yield directory


def recover_node(path: Path, node_id: int, advertise: str | None) -> Path:
    """Recover a node that is not running, and return the path of a copy of its old data.

    Raises DirectoryError, StoreFailed, OSError or ValueError, each with a message for the user.
    """
    if advertise is not None:
        parse(advertise)
    copy = (_convert if has_format_1(path) else _copy_and_recover)(path, node_id, advertise)
    (path / MARKER).unlink(missing_ok=True)
    sync_directory(path)
    return copy


def _copy_and_recover(path: Path, node_id: int, advertise: str | None) -> Path:
    # Check that the node has stopped: opening the directory fails if it hasn't.  Close the
    # directory again before copying it, so that the copy is consistent.
    with opened(path, node_id):
        pass
    copy = copy_directory(path)
    try:
        with opened(path, node_id) as directory:
            recover(directory, advertise)
    except (StoreFailed, OSError, ValueError) as problem:
        raise ValueError(
            f"{problem}\nThe recovery is not complete.  {copy} has the directory as it was "
            "before.  Solve the problem, then run the same command again."
        ) from problem
    return copy


def _convert(path: Path, node_id: int, advertise: str | None) -> Path:
    """Recover a data directory in the old format 1.  Whole clusters are upgraded this way."""
    from uring.raft_node.format1 import directories

    def found(directory: DataDirectory, address: str) -> None:
        new_cluster.begin(directory)
        new_cluster.finish(directory, address, keep_owners=True)

    with as_owner(path) as place:
        directories.recover(place, node_id, advertise, found)
    return path / directories.ORIGINAL


def warning(path: Path, node_id: int) -> str:
    """Return a warning about the effects of recovery, including the node's last log entry."""
    if has_format_1(path):
        from uring.raft_node.format1 import directories

        with as_owner(path) as place:
            return directories.recovery_warning(place, node_id)
    with opened(path, node_id) as directory:
        members = members_of(directory)
        last = directory.log.last_index()
        term = directory.log.term(last)
    alive = [each.address for each in members.values() if _listens(each.address)]
    return WARNING.format(
        node=node_id,
        index=last,
        term=term,
        members=", ".join(map(str, sorted(members))) or "not known",
        alive=ALIVE.format(addresses=" and ".join(alive)) if alive else "",
    )


def _listens(address: str) -> bool:
    """Return whether anything accepts connections at ``address``."""
    try:
        with socket.create_connection(parse(address), CONNECT_SECONDS):
            return True
    except OSError, ValueError:
        return False
