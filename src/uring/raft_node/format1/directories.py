"""Converts a format 1 data directory in place, in three crash-safe steps.

1. Write the new journal and database in ``converting/``.  The old files are only read, so after a
   crash the next attempt starts over.
2. Move ``log/`` into ``format-1/``.  This rename is the commit point: from then on the old release
   refuses the directory, and after a crash the next attempt resumes at step 3.
3. Move the new files into the data directory, move the remaining old files into ``format-1/``, and
   remove ``converting/``.

Everything happens inside the data directory, because it may be a mount point and the only place
where the node can write.
"""

import shlex
import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from uring.raft_node.format1 import reader
from uring.raft_node.format1.reader import LOG, STATE, STATE_NEW, STATE_OLD, OldDirectory
from uring.raft_node.format1.state import UnknownEntry, write_directory
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.raft.types import ConfState
from uring.raft_node.store.directory import (
    CONVERTING,
    JOURNAL,
    DataDirectory,
    explained,
    lock_directory,
    open_directory,
)
from uring.raft_node.store.failures import DirectoryError, StoreDamaged, describe
from uring.raft_node.store.journal import JOURNAL_BYTES
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.records import Covered
from uring.raft_node.store.snapshots import DATABASE
from uring.utils.system.durable_files import sync, sync_directory
from uring.utils.system.file_checks import exists, is_dir

ORIGINAL = "format-1"
"""The subdirectory that keeps the format 1 files after the conversion.  The old release can use it
as a data directory."""

_NEW = Path(CONVERTING, "new")
_SMALL_JOURNAL_BYTES = 1 << 20
_MARKER = """\
This data directory was converted from format 1.  This file keeps programs that need format 1 from
taking the directory for an empty one.
"""
_RECOVERY_WARNING = """\
The log of node {node} ends with entry {index} of term {term}.  Its members are {members}.

The directory has format 1.  With --yes, it is converted, and this node becomes the only member of a
new cluster, with everything in its own log.
  - Stop all members first.
  - Convert one node only.  Run this command without --yes on every member, and choose the one whose
    log ends with the highest term, and among equal terms the highest entry.  It has all
    acknowledged writes if you have compared a majority of the members.
  - Then start the others with empty data directories and --peer, and add them."""


def convert(path: Path, node_id: int, journal_bytes: int) -> None:
    """Convert the directory of a single-node cluster.

    Raises :exc:`DirectoryError` if the cluster has other members, or the directory is unusable.
    """

    def write(old: OldDirectory) -> None:
        _require_only_member(path, old)
        _write(path, old, journal_bytes)

    _convert(path, node_id, write)


def recover(
    path: Path, node_id: int, advertise: str | None, found: Callable[[DataDirectory, str], None]
) -> None:
    """Convert the directory of any member, making that node the only member of a new cluster.

    ``found`` is called with the converted directory and the node's address, and must create the new
    cluster in that directory.  Exceptions from ``found`` propagate.  Raises :exc:`DirectoryError`
    if the directory cannot be converted.
    """

    def write(old: OldDirectory) -> None:
        if not old.last_index:
            raise DirectoryError(f"{path}: has no data of a cluster; choose another member")
        address = advertise or old.members.get(node_id, MemberRecord("")).address
        if not address:
            raise DirectoryError(f"{path}: the node's address is not known; add --advertise")
        _write(path, old, JOURNAL_BYTES)
        with closing(open_directory(path / _NEW, node_id)) as directory:
            found(directory, address)

    _convert(path, node_id, write)


def check(path: Path, node_id: int) -> None:
    """Do a dry run of :func:`convert`, raising :exc:`DirectoryError` if it would fail."""
    with _locked(path):
        if not _is_decided(path):
            with _opened(path, node_id) as old:
                _require_only_member(path, old)
                _write(path, old, _SMALL_JOURNAL_BYTES)


def recovery_warning(path: Path, node_id: int) -> str:
    """Return the text that tells the user where the log ends and what :func:`recover` will do.

    Raises :exc:`DirectoryError` if the directory cannot be read, or is already partly converted.
    """
    with _locked(path):
        if _is_decided(path):
            raise DirectoryError(f"{path}: is nearly converted; start the node to complete this")
        with _opened(path, node_id) as old:
            members = ", ".join(map(str, sorted(old.members))) or "not known"
            return _RECOVERY_WARNING.format(
                node=node_id, index=old.last_index, term=old.last_term, members=members
            )


def _convert(path: Path, node_id: int, write: Callable[[OldDirectory], None]) -> None:
    with _locked(path):
        if not _is_decided(path):
            with _opened(path, node_id) as old:
                write(old)
                _decide(path)
        _complete(path)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    with explained(path), lock_directory(path):
        yield


def _is_decided(path: Path) -> bool:
    return not is_dir(path / LOG) and is_dir(path / ORIGINAL / LOG)


@contextmanager
def _opened(path: Path, node_id: int) -> Iterator[OldDirectory]:
    """Open the old files for reading, with a fresh ``converting/`` as the work directory.

    On exit, ``converting/`` is removed, unless the conversion has passed its commit point (the move
    of ``log/`` into ``format-1/``).
    """
    if exists(path / JOURNAL) or exists(path / DATABASE):
        raise DirectoryError(
            f"{path}: has the files of format 1 ({LOG}, {STATE}) and of the current format "
            f"({JOURNAL}, {DATABASE}); move those that you do not want to another directory"
        )
    if exists(path / ORIGINAL) and any((path / ORIGINAL).iterdir()):
        raise DirectoryError(f"{path}: cannot be converted; move {ORIGINAL} to another directory")
    work = path / CONVERTING
    if exists(work):
        shutil.rmtree(work)
    work.mkdir()
    try:
        with reader.opened(path, work / "old") as old:
            if old.identity.node_id != node_id:
                raise DirectoryError(
                    f"{path}: belongs to node {old.identity.node_id}, not {node_id}; "
                    "use that id or another directory"
                )
            yield old
    except UnknownEntry as error:
        raise DirectoryError(
            f"{path}: has format 1, and {error}; nothing was changed: start the cluster with the "
            "program that wrote it, stop it with SIGTERM when it serves, and try again"
        ) from error
    except (StoreDamaged, plyvel.CorruptionError) as error:
        raise DirectoryError(
            f"{path}: has format 1, and is damaged ({describe(error)}); nothing was "
            "changed: convert another member with uring recover, or restore a backup"
        ) from error
    finally:
        if not _is_decided(path):
            shutil.rmtree(work, ignore_errors=True)


def _require_only_member(path: Path, old: OldDirectory) -> None:
    """Raise :exc:`DirectoryError` unless this node is its cluster's only member.

    The conversion applies the whole log, including uncommitted entries.  Those entries can differ
    between members, so members that each converted their own log could end up with different
    states.
    """
    identity = old.identity
    if not identity.cluster_id and not old.last_index:
        return  # This is a new node that has not been added to a cluster yet.
    # Compare instance IDs too, because a node that lost its disk can look like the only member.
    # While the cluster's first node catches up again, the start of its log lists only its own node
    # ID, but with the lost disk's instance ID.
    instances = {node_id: member.instance for node_id, member in old.members.items()}
    if instances != {identity.node_id: identity.instance_id}:
        raise DirectoryError(
            f"{path}: has format 1, and its cluster has other members; nothing was changed: stop "
            f"all members, and run uring recover --id {identity.node_id} --data-dir "
            f"{shlex.quote(str(path))}, which explains the next steps "
            "(see docs/internals/disk.md#format-1)"
        )


def _write(path: Path, old: OldDirectory, journal_bytes: int) -> None:
    identity = old.identity
    covered = Covered()
    if old.last_index:
        own = MemberRecord(
            old.members.get(identity.node_id, MemberRecord("")).address, identity.instance_id
        )
        conf_state = ConfState(voters=(identity.node_id,))
        covered = Covered(old.last_index, old.last_term, conf_state, {identity.node_id: own.line()})
    write_directory(path / _NEW, identity, covered, old.records(), old.entries(), journal_bytes)


def _decide(path: Path) -> None:
    (path / ORIGINAL).mkdir(exist_ok=True)
    sync_directory(path / CONVERTING)
    sync_directory(path)
    _move(path / LOG, path / ORIGINAL)


def _complete(path: Path) -> None:
    """Finish a committed conversion by moving the new and old files into place (step 3).

    This is safe to repeat after a crash.
    """
    # Sync the move of ``log/``, in case the previous attempt crashed before syncing it.
    sync_directory(path / ORIGINAL)
    with (path / LOG).open("w") as marker:
        marker.write(_MARKER)
        marker.flush()
        sync(marker.fileno())
    sync_directory(path)
    for name in (DATABASE, JOURNAL):
        _move(path / _NEW / name, path)
    for name in ("history", STATE_NEW, STATE_OLD, STATE):
        _move(path / name, path / ORIGINAL)
    if exists(path / CONVERTING):
        shutil.rmtree(path / CONVERTING)
    sync_directory(path)


def _move(source: Path, directory: Path) -> None:
    """Move ``source`` into ``directory`` durably, if it exists."""
    if exists(source):
        source.rename(directory / source.name)
        sync_directory(directory)
        sync_directory(source.parent)
