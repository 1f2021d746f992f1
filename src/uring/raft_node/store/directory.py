"""Opening a node's data directory: creating, locking, recovering and verifying it."""

import errno
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

from attrs import define, evolve, field

from uring.raft_node.raft.types import Entry, Snapshot
from uring.raft_node.store.database import Database
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.failures import (
    DirectoryDamaged,
    DirectoryError,
    DirectoryInUse,
    Health,
    StoreDamaged,
    StoreFailed,
    describe,
)
from uring.raft_node.store.file_permissions import DIRECTORY_MODE, make_private
from uring.raft_node.store.fixed_files import FixedFiles
from uring.raft_node.store.held_log import HeldLog
from uring.raft_node.store.identity import ID_BYTES, Identity
from uring.raft_node.store.journal import (
    JOURNAL_BYTES,
    PAGE,
    Journal,
    JournalFile,
    create_file,
    secret_of,
    title,
)
from uring.raft_node.store.leveldb import LevelDB, open_database, table_bytes
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.log import WINDOW_BYTES, LogStore
from uring.raft_node.store.records import (
    CHECKPOINT,
    FORMAT,
    FORMAT_VERSION,
    IDENTITY,
    Checkpoint,
    load,
)
from uring.raft_node.store.snapshots import (
    DATABASE,
    DATABASE_NEW,
    SnapshotWriter,
    complete,
    remove_leftovers,
    repair,
)
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.value_log import open_values
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.file_checks import exists, is_file
from uring.utils.system.file_locks import try_lock

LOCK = "LOCK"
JOURNAL = "journal"
JOURNAL_NEW = "journal.new"
CONVERTING = "converting"
"""The name of the subdirectory that exists while a conversion from format 1 is unfinished."""
_BATCH_BYTES = 4 * 1024 * 1024


@define(eq=False)
class DataDirectory:
    """An open data directory: the node's identity, Raft log and replicated state."""

    path: Path
    identity: Identity
    log: LogStore
    state: StateStore
    _lock: BinaryIO
    _closed: bool = field(default=False, init=False)

    def set_cluster_id(self, cluster_id: bytes, replace: bool = False) -> None:
        """Durably store the 16-byte ID of the cluster that this directory belongs to.

        Raises :exc:`ValueError` if the directory already belongs to another cluster, unless
        ``replace`` is true.  Raises :exc:`StoreFailed` on a disk error.
        """
        if len(cluster_id) != ID_BYTES:
            raise ValueError(f"a cluster id has {ID_BYTES} bytes")
        if self.identity.cluster_id == cluster_id:
            return
        if self.identity.cluster_id and not replace:
            raise ValueError(f"{self.path} belongs to another cluster")
        identity = evolve(self.identity, cluster_id=cluster_id)
        self.state.store_identity(identity)
        self.identity = identity

    def install(self, writer: SnapshotWriter) -> Job:
        """Return a job that installs a received snapshot; see :meth:`StateStore.install`."""
        return self.state.install(writer, self.identity)

    def unapplied_batches(self) -> Iterator[list[Entry]]:
        """Yield the log entries that the state lacks, whether or not they are committed."""
        applied = self.state.applied_index
        while applied < self.log.last_index():
            entries = self.log.entries(applied + 1, self.log.last_index() + 1, _BATCH_BYTES)
            yield entries
            applied = entries[-1].index

    @property
    def failed(self) -> bool:
        """Whether a read or write has failed, after which the store refuses all operations."""
        return self.state.health.failure is not None

    def close(self) -> None:
        """Close the files and release the lock.  All disk thread jobs must have finished."""
        if not self._closed:
            self._closed = True
            self.state.close()
            self.log.held.clear()
            self.log.held.free()
            self.log.journal.file.close()
            self._lock.close()


def has_format_1(path: Path) -> bool:
    """Return whether the directory is in format 1, or only partly converted from it."""
    # Format 1 has a LevelDB database in "log".  Check for its CURRENT file rather than for the
    # directory, because a user may have an unrelated directory named "log".
    has_log = os.path.exists(path / "log/CURRENT")
    return has_log or exists(path / "state") or exists(path / CONVERTING)


def has_data(path: Path) -> bool:
    """Return whether ``path`` is a node's data directory, in any format.  Raises OSError."""
    return is_file(path / JOURNAL) or has_format_1(path)


def open_directory(
    path: str | os.PathLike[str],
    node_id: int,
    *,
    journal_bytes: int = JOURNAL_BYTES,
    window_bytes: int = WINDOW_BYTES,
) -> DataDirectory:
    """Open the data directory of ``node_id``, creating it if necessary.

    ``journal_bytes`` applies only to a new directory.  Each call increments the stored
    ``incarnation``, which counts the node's starts.  On failure, :exc:`DirectoryError` is raised
    and the stored data is unchanged.
    """
    directory = Path(path)
    with explained(directory), ExitStack() as opened:
        lock = opened.enter_context(lock_directory(directory))
        found = _open(directory, node_id, journal_bytes, window_bytes, lock, opened)
        opened.pop_all()  # success: keep the lock and the files open
    return found


def _open(
    directory: Path,
    node_id: int,
    journal_bytes: int,
    window_bytes: int,
    lock: BinaryIO,
    opened: ExitStack,
) -> DataDirectory:
    if has_format_1(directory):
        raise DirectoryError(f"{directory}: has format 1; start the node, which converts it")
    if not exists(directory / JOURNAL):
        _create(directory, node_id, journal_bytes)
    repair(directory)
    db = open_database(directory / DATABASE)
    opened.callback(db.close)
    _check_format(directory, load(db, FORMAT, int))
    identity = _check_identity(directory, db, node_id)
    file = JournalFile(directory / JOURNAL)
    opened.callback(file.close)
    if file.read(0, PAGE) != title(identity.instance_id, file.size):
        raise StoreDamaged(f"{JOURNAL} does not belong to {DATABASE}")
    checkpoint = load(db, CHECKPOINT, Checkpoint)
    if checkpoint is None:
        raise StoreDamaged("the checkpoint is missing")
    values = open_values(directory / DATABASE, db)
    fixed_files = FixedFiles.of(directory / DATABASE)
    database = Database(db, values, Health(), fixed_files, table_bytes(directory))
    database.note_flush()  # so that the start of a large store does not wait for a compaction
    secret = secret_of(identity.instance_id)
    journal = Journal(file, secret, checkpoint.position)
    log = LogStore(database, journal, HeldLog(directory), window_bytes=window_bytes)
    log.load(checkpoint)
    state = StateStore(directory, database, log)
    state.load()
    _check_applied(log, state)
    identity = evolve(identity, incarnation=identity.incarnation + 1)
    state.store_identity(identity)
    remove_leftovers(directory)
    return DataDirectory(directory, identity, log, state, lock)


def _create(directory: Path, node_id: int, journal_bytes: int) -> None:
    """Create the journal and the database under temporary names, then rename them into place.

    The journal is renamed first, so a crash during creation never leaves a database without a
    journal.  A database without a journal therefore means that the directory is damaged.
    """
    if exists(directory / DATABASE):
        raise StoreDamaged(f"{JOURNAL} is missing")
    if exists(directory / DATABASE_NEW):
        shutil.rmtree(directory / DATABASE_NEW)
    make_private(directory, LOCK, JOURNAL_NEW)
    identity = Identity(b"", node_id, os.urandom(ID_BYTES), 0)
    create_file(directory / JOURNAL_NEW, identity.instance_id, journal_bytes)
    db = open_database(directory / DATABASE_NEW, create=True)
    complete(db, identity, Checkpoint())
    db.close()
    sync_directory(directory)
    (directory / JOURNAL_NEW).rename(directory / JOURNAL)
    sync_directory(directory)
    (directory / DATABASE_NEW).rename(directory / DATABASE)
    sync_directory(directory)


def _check_format(directory: Path, version: int | None) -> None:
    if version is None:
        raise StoreDamaged("the format record is missing")
    if version != FORMAT_VERSION:
        raise DirectoryError(
            f"{directory}: has format {version}, but this program reads {FORMAT_VERSION} only; "
            "use the program that wrote it, or add the node again with an empty directory"
        )


def _check_identity(directory: Path, db: LevelDB, node_id: int) -> Identity:
    identity = load(db, IDENTITY, Identity)
    if identity is None:
        raise StoreDamaged("the identity record is missing")
    if identity.node_id != node_id:
        raise DirectoryError(
            f"{directory}: belongs to node {identity.node_id}, not {node_id}; "
            "start with that id or with another directory"
        )
    return identity


def _check_applied(log: LogStore, state: StateStore) -> None:
    """Check that the log and the state agree on the last applied entry."""
    applied = state.applied_index
    term = state.applied_term
    if not log.first_index() - 1 <= applied <= log.last_index() or log.term(applied) != term:
        raise StoreDamaged(
            f"the state is at {applied} (term {term}), but the log has {log.first_index()} to "
            f"{log.last_index()}"
        )
    log.use_state(lambda: Snapshot(state.snapshot_meta))


def lock_directory(directory: Path) -> BinaryIO:
    """Create the directory if necessary and lock it.  Closing the returned file unlocks it."""
    missing = [path for path in (directory, *directory.parents) if not exists(path)]
    directory.mkdir(DIRECTORY_MODE, parents=True, exist_ok=True)
    for path in missing:
        sync_directory(path.parent)
    if os.statvfs(directory).f_flag & os.ST_RDONLY:
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))
    if not os.access(directory, os.W_OK | os.X_OK, effective_ids=True):
        raise PermissionError(f"no permission to write in {directory}")
    file = (directory / LOCK).open("ab")
    if not try_lock(file.fileno()):
        file.close()
        raise DirectoryInUse(
            f"{directory}: is in use by another process; stop that one or name another directory"
        )
    return file


@contextmanager
def explained(directory: Path) -> Iterator[None]:
    """Convert failures into a one-line :exc:`DirectoryError` with the path and a remedy."""
    try:
        yield
    except (plyvel.Error, StoreFailed, OSError) as error:
        raise _explain(directory, error) from error


def _explain(directory: Path, error: BaseException) -> DirectoryError:
    text = describe(error)
    if isinstance(error, OSError) and error.errno == errno.EROFS:
        why = "is on a file system that cannot be written to; mount it read-write"
    elif "No space left on device" in text:
        why = f"is on a disk that is full ({text}); make room and start again: nothing is lost"
    elif isinstance(error, PermissionError) or "Permission denied" in text:
        why = f"is not writable ({text}); give this user write permission"
    elif isinstance(error, NotADirectoryError | FileExistsError):
        why = f"is not a directory ({text}); name another data directory"
    elif isinstance(error, plyvel.Error | StoreDamaged):
        swapped = ""
        if "missing files" in text or "non-existent file" in text:
            # LevelDB creates its files by name, even if the name now leads to another folder.
            swapped = (
                "  If this folder was swapped while the node was running, the missing file is in "
                "db/ of the other folder: copy it here, and start again."
            )
        # The list of members is in the damaged files.
        return DirectoryDamaged(
            f"{directory}: is damaged ({text}); keep it for inspection.{swapped}  If the cluster "
            'has other members, see "Replace a member that lost its disk" in '
            "docs/operations/recover-cluster.md.  If this is its only member, restore a backup"
        )
    else:
        why = f"cannot be used ({text}); repair the disk and start again"
    return DirectoryError(f"{directory}: {why}")
