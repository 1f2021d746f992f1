"""The replicated state on disk, stored together with the index of the last applied entry.

A committed change goes through three stages.  It is *pending* in memory, then *written* to LevelDB
in a batch without a sync, and finally durable when LevelDB is *flushed*.  After a crash, the state
is that of the last flush, and the node reapplies the later entries from the Raft log.
"""

import contextlib
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import filterfalse
from pathlib import Path

from attrs import define, field

from uring.raft_node.raft.types import ConfState, SnapshotMeta
from uring.raft_node.store.database import Database, iterate_state, range_of
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.failures import Health, StoreDamaged, StoreFailed
from uring.raft_node.store.identity import Identity
from uring.raft_node.store.leveldb import LevelDB, read
from uring.raft_node.store.log import STORED_BYTES, LogStore
from uring.raft_node.store.open_files import HeldFiles
from uring.raft_node.store.overlay import Item
from uring.raft_node.store.pending import PENDING_BYTES, Generation, Pending
from uring.raft_node.store.quick_flush import QuickFlusher
from uring.raft_node.store.records import (
    COVERED,
    DATA,
    DATA_END,
    IDENTITY,
    INSTALLED,
    Covered,
    encode,
    load,
)
from uring.raft_node.store.snapshots import (
    DATABASE,
    SnapshotReader,
    SnapshotWriter,
    remove_leftovers,
    swap_in,
)
from uring.raft_node.store.state_cache import RecordCache
from uring.raft_node.store.state_writer import DatabaseWriter
from uring.raft_node.store.transaction import StateTransaction
from uring.raft_node.store.view import StateView

DELETED_AT_ONCE = 1000
"""The maximum number of keys deleted in one batch.  A large batch would block other writes for too
long."""
LARGE = 8
"""The limit on pending changes that no thread is writing yet, as a multiple of
``StateStore.gather_bytes``.  At the limit, further commits must wait."""
PENDING_MAX = 24
"""The limit on all pending changes, including those being written, as a multiple of
``StateStore.gather_bytes``.  It leaves room for the largest possible log entry plus some small
entries.  At the limit, further commits must wait."""
ROOM = 3
"""The size of the pending changes at which work that is not urgent should wait, as a multiple of
``StateStore.gather_bytes``."""


@define(eq=False)
class StateStore:
    """The replicated keys and values, the applied index, and the members with their addresses."""

    _directory: Path
    database: Database
    log: LogStore
    applied_index: int = field(default=0, init=False)
    applied_term: int = field(default=0, init=False)
    installed: tuple[int, int] = field(default=(0, 0), init=False)
    """The index and term of the last installed snapshot, or (0, 0) if there was none."""
    conf_state: ConfState = field(default=ConfState(), init=False)
    member_addresses: dict[int, str] = field(factory=dict, init=False)
    cluster_version: int = field(default=1, init=False)
    """The cluster version; 1 if none is recorded."""
    synced_index: int = field(default=0, init=False)
    """The last applied index that is known to be durable.  Never above ``applied_index``."""
    _is_syncing: bool = field(default=False, init=False)
    """Whether a job returned by :meth:`sync` has not finished yet."""
    _installations: int = field(default=0, init=False)
    """The number of snapshots that have replaced the state since it was opened."""
    gather_bytes: int = PENDING_BYTES
    """How many bytes of changes to accumulate in memory before writing them to LevelDB."""
    _pending: Pending = field(factory=Pending, init=False)
    cache: RecordCache = field(factory=RecordCache, init=False)
    _writer: DatabaseWriter = field(init=False)

    def __attrs_post_init__(self) -> None:
        path = self._directory / DATABASE
        self._writer = DatabaseWriter(self.database, HeldFiles(path), QuickFlusher(path))

    @property
    def db(self) -> LevelDB:
        return self.database.db

    @property
    def health(self) -> Health:
        return self.database.health

    def load(self) -> None:
        """Read the applied index and the membership from the database.

        Raises :exc:`StoreFailed` if the database is corrupt or cannot be read.
        """
        with self.health:
            installed = load(self.db, INSTALLED, tuple[int, int])
            if installed is None:
                raise StoreDamaged("the state lacks its installation record")
            self.installed = installed
            covered = load(self.db, COVERED, Covered) or Covered()
            # Detect truncated tables at startup.  Looking up a key that does not exist makes
            # LevelDB open the tables of the latest flushes, which fails if one is truncated.
            read(self.db, COVERED + b"\xff")
        # Opening LevelDB discarded all unflushed changes, so the applied index that was just read
        # is durable.
        self.applied_index = self.synced_index = covered.index
        self.applied_term = covered.term
        self.cluster_version = covered.cluster_version
        self.conf_state = covered.conf_state
        self.member_addresses = covered.addresses
        self.cache.clear()
        self._pending.clear()

    # -- reading ---------------------------------------------------------------------------------

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed` on a disk error."""
        health = self.database.health
        records = self.cache.records
        if health.failure is not None:
            health.check()
        if key in records:
            return records[key]
        # Holding the ``gate`` lock keeps a snapshot from replacing the database during the read.
        with self.database.gate, health:
            for each in (self._pending.current, *reversed(self._pending.writing)):
                if key in each.writes:
                    value = each.writes[key]
                    break
            else:
                value = self.database.read_one(DATA + key)
            self.cache.add(key, value)
        return value

    def get_all(self, keys: Sequence[bytes], for_update: bool = False) -> dict[bytes, bytes | None]:
        """Return a dict of the values under ``keys``, with None for keys that do not exist.

        The result can be partial: once several MiB have been read from disk, the remaining keys are
        omitted.  Set ``for_update`` if the keys are about to be written (see
        :meth:`Database.read_all`).  Raises :exc:`StoreFailed` on a disk error.
        """
        cached = self.cache.records
        found = {key: cached[key] for key in keys if key in cached}
        if len(found) < len(keys):
            missing = [key for key in keys if key not in found]
            if missing:  # ``missing`` can still be empty here, if ``keys`` has duplicates.
                found |= self._read(missing, for_update)
        return found

    def _read(self, keys: list[bytes], for_update: bool = False) -> dict[bytes, bytes | None]:
        """Read keys that missed the cache, and add the results to the cache."""
        found: dict[bytes, bytes | None] = {}
        # Holding the ``gate`` lock keeps a snapshot from replacing the database during the read.
        with self.database.gate, self.health:
            for each in (*self._pending.writing, self._pending.current):
                found |= {key: each.writes[key] for key in filter(each.writes.__contains__, keys)}
            # Sorted reads are faster: adjacent keys share a block, or are close in the memtable.
            missing = sorted(filterfalse(found.__contains__, keys))
            values = self.database.read_all([DATA + key for key in missing], for_update)
            found.update(zip(missing, values, strict=False))
            self.cache.update(found)
        return found

    def iterate(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[Item]:
        """Yield the keys that start with ``prefix`` and their values, in ascending order.

        ``start`` (inclusive) and ``stop`` (exclusive) optionally narrow the range.  Both are full
        keys, including the prefix.  Keys are read in chunks, so commits made during the iteration
        may be visible.  Raises :exc:`StoreFailed` on a disk error.
        """
        return self.iterate_range(*range_of(prefix, start, stop), with_values=True)

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Like :meth:`iterate`, but yield only the keys and do not read the values."""
        items = self.iterate_range(*range_of(prefix, start, stop), with_values=False)
        return (key for key, _ in items)

    def iterate_range(self, start: bytes, stop: bytes, with_values: bool) -> Iterator[Item]:
        """Yield the items with ``start <= key < stop``.

        If ``with_values`` is false, the values may be empty and must be ignored.
        """
        reading = self.database.reading
        cached = self.cache.records.get
        stored = partial(iterate_state, reading, with_values=with_values, cached=cached)
        # Hold the ``gate`` lock, because a disk thread clears the pending changes when it installs
        # a snapshot.
        with self.database.gate, self.health:
            return self._pending.overlay().iterate(stored, start, stop)

    @property
    def snapshot_meta(self) -> SnapshotMeta:
        """The current state's applied index, applied term and membership."""
        return SnapshotMeta(self.applied_index, self.applied_term, self.conf_state)

    # -- writing ---------------------------------------------------------------------------------

    def begin(self) -> StateTransaction:
        """Begin a transaction.  Only one may be open at a time, because there is no isolation."""
        self.health.check()
        return StateTransaction(self, self.cache.records, self._installations)

    def apply(self, transaction: StateTransaction, index: int, term: int) -> None:
        """Add a transaction's changes to the state.  Called by :meth:`StateTransaction.commit`."""
        if transaction.installations != self._installations:
            raise RuntimeError("a snapshot was installed since the transaction began")
        if index < self.applied_index:
            raise ValueError(f"applied index falls from {self.applied_index} to {index}")
        pending = self._pending
        was_behind = bool(pending.writing) and self.is_behind
        pending.add(transaction.writes, transaction.appended)
        self.cache.update(transaction.writes)
        self.applied_index = index
        self.applied_term = term
        if transaction.conf_state is not None:
            self.conf_state = transaction.conf_state
        if transaction.addresses is not None:
            self.member_addresses = transaction.addresses
        if transaction.cluster_version is not None:
            self.cluster_version = transaction.cluster_version
        # The disk thread is falling behind if a new batch fills up while it is still writing the
        # previous one.  In that case, write from this thread too, provided that the write is quick
        # (small and without deletions).  A slow write would block this thread, so do it only if the
        # caller has ignored ``is_behind`` and kept committing.
        if pending.current.size >= self.gather_bytes and pending.has_job:
            is_quick = pending.size < LARGE * self.gather_bytes and not pending.has_deletions()
            if is_quick or was_behind:
                self.write_all()

    @property
    def is_behind(self) -> bool:
        """Whether so many changes are pending that commits should wait for :meth:`write`.

        Changes that a thread is already writing count against PENDING_MAX, but not against the
        lower limit LARGE.  Otherwise, writing one large commit would hold up all small commits.
        """
        pending = self._pending
        unit = self.gather_bytes
        return pending.current.size >= LARGE * unit or pending.size >= PENDING_MAX * unit

    @property
    def has_room(self) -> bool:
        """Whether a large commit could be added without triggering :attr:`is_behind`."""
        return self._pending.size < ROOM * self.gather_bytes

    @property
    def wants_write(self) -> bool:
        """Whether enough changes have accumulated that :meth:`write` should be called."""
        return self._pending.size >= self.gather_bytes and not self._pending.has_job

    def write(self) -> Job:
        """Return a job that writes all pending changes to LevelDB.

        Raises :exc:`StoreFailed` if the store has already failed.
        """
        generations = self._seal()
        for generation in generations:
            generation.has_job = True
        return Job(partial(self._writer.write, generations), self._forget_written)

    def _seal(self) -> list[Generation]:
        """Close the current batch of changes, and return all batches that may be unwritten."""
        self.health.check()
        if not self._pending.current.is_empty:
            members = self.conf_state, self.member_addresses
            self._pending.seal(
                Covered(self.applied_index, self.applied_term, *members, self.cluster_version)
            )
        return list(self._pending.writing)

    def write_all(self) -> None:
        """Write all pending changes to LevelDB in the calling thread.

        Raises :exc:`StoreFailed` on a disk error.
        """
        if self._pending.writing or not self._pending.current.is_empty:
            job = self.write()
            job.write()
            job.done()

    def delete_range(self, start: bytes, end: bytes) -> Job:
        """Return a job that deletes the append-only keys with ``start <= key < end``.

        The job writes the pending changes first, because they may include the commit that made the
        keys obsolete.  Otherwise, a crash could keep the deletions but lose that commit.  Writing
        in this order is enough, because LevelDB makes batches durable in order.
        """
        written = self.write()

        def write() -> None:
            written.write()
            self._writer.delete(start, end, DELETED_AT_ONCE)

        return Job(write, written.done)

    def merge(self) -> Iterator[Job]:
        """Yield jobs that compact LevelDB range by range, to reclaim the space of deleted keys.

        Run each job to completion before asking for the next job.
        """
        start = DATA

        def write() -> None:
            nonlocal start
            start = self._writer.merge(start)

        while start < DATA_END:
            yield Job(write)

    def free_files(self) -> Job:
        """Return a job that frees the disk space of files that are no longer needed."""

        def write() -> None:
            self.log.held.free()
            self._writer.free_files()

        return Job(write)

    def _forget_written(self) -> None:
        # Hold the ``gate`` lock, because a disk thread clears the pending changes when it installs
        # a snapshot.
        with self.database.gate:
            self._pending.forget_written()

    # -- durability ----------------------------------------------------------------------------

    def sync(self, boundary: int = 0, stored: int | None = None, held: int = sys.maxsize) -> Job:
        """Return a job that makes the current state durable and compacts the log.

        See :meth:`LogStore.flush` for the arguments.  The job can block on a LevelDB compaction, so
        do not run it in the disk thread that writes the log.  The job must finish before this
        method is called again.  Raises :exc:`StoreFailed` on a disk error.
        """
        if self._is_syncing:
            raise RuntimeError("the previous job has not ended")
        if stored is None:
            stored = min(self.applied_index, self.log.trailing(STORED_BYTES))
        if max(boundary, stored) > self.applied_index:
            raise ValueError(f"the state is at {self.applied_index}")
        written = self.write()
        log = self.log.flush(boundary, stored, held)
        self._is_syncing = True
        index = self.applied_index
        installations = self._installations

        def is_current() -> bool:
            """Return False if a snapshot has replaced the state, making this job obsolete."""
            return installations == self._installations

        def write() -> None:
            written.write()
            self._writer.flush(log.write, only_if=is_current)

        def done() -> None:
            self._is_syncing = False
            written.done()
            if is_current():
                self.synced_index = max(self.synced_index, index)
                log.done()

        return Job(write, done)

    def store_identity(self, identity: Identity) -> None:
        """Durably store the directory's identity.  Raises :exc:`StoreFailed` on a disk error."""
        self._writer.flush(lambda db: db.put(IDENTITY, encode(IDENTITY, identity)))

    # -- views and snapshots ---------------------------------------------------------------------

    def snapshot_reader(self, skipped: tuple[bytes, bytes] = (b"", b"")) -> SnapshotReader:
        """Return a reader for a snapshot of the current state.  The caller must close it.

        The snapshot omits the keys with ``skipped[0] <= key < skipped[1]``.
        """
        keys = DATA + skipped[0], DATA + skipped[1]
        reader = SnapshotReader(self.database, self._writer_for_view(), self.snapshot_meta, keys)
        self._hold(reader)
        return reader

    def view(self) -> StateView:
        """Return a read-only view of the state as it is now.  The caller must close it.

        Creating the view does not block.  Its first read may block, because it has to write any
        changes that are still pending to LevelDB.
        """
        view = StateView(self.database, self._writer_for_view())
        self._hold(view)
        return view

    def _writer_for_view(self) -> Callable[[], None]:
        """Return a thread-safe function that writes the currently pending changes to LevelDB."""
        self._forget_written()
        return partial(self._writer.write, self._seal())

    def _hold(self, view: StateView) -> None:
        """Have ``view`` take its LevelDB snapshot once the earlier changes are in LevelDB."""
        with self.database.gate, self.health:
            writing = self._pending.writing
            if writing and not writing[-1].written:
                writing[-1].on_written.append(view.hold)
            else:
                view.hold()

    def snapshot_writer(self, is_hashed: bool = True) -> SnapshotWriter:
        """Return a writer for an incoming snapshot.  It overwrites any partly received snapshot."""
        return SnapshotWriter(self._directory, self.health, is_hashed)

    def install(self, writer: SnapshotWriter, identity: Identity) -> Job:
        """Return a job that replaces the state with a received snapshot and empties the log.

        No log write may be in flight.  Raises :exc:`ValueError` if the snapshot is unfinished or
        older than the state, or :exc:`StoreFailed` if the store has already failed.
        """
        self.health.check()
        if not writer.finished or writer.place[0] < self.applied_index:
            raise ValueError("the snapshot is not finished, or older than the state")
        checkpoint = self.log.checkpoint_after(SnapshotMeta(*writer.place))

        def write() -> None:
            writer.complete(identity, checkpoint)
            self._install()

        return Job(write, lambda: self.log.restart(checkpoint))

    def _install(self) -> None:
        """Replace the database with the received snapshot.

        This runs in a disk thread, and blocks reads for about 20 ms.
        """
        self.health.check()
        with self._writer.closed(), self.health:
            self._installations += 1
            swap_in(self._directory)
            self._writer.reopen(self._directory / DATABASE)
            self.load()
        with self.health:
            self.database.note_flush()
            remove_leftovers(self._directory)

    # -- closing ---------------------------------------------------------------------------------

    def flush_before_close(self) -> None:
        """Flush the state, so that the next start has fewer log entries to reapply."""
        # The log normally starts after the last installed snapshot.  If it does not, the
        # installation was interrupted, and the log in memory still belongs to the old state.  That
        # log must not be flushed into the new database.
        is_complete = self.log.first_index() > self.installed[0]
        if self.health.failure is None and is_complete and not self._is_syncing:
            # Ignoring a failed flush is safe, because the next start replays the log.
            with contextlib.suppress(StoreFailed):
                self.sync().write()

    def close(self) -> None:
        """Flush the state and close the database.  No thread may use the store afterwards."""
        self.flush_before_close()
        with self._writer.closed():
            # Drop the references to the value log's files.  Each file is closed when it is garbage
            # collected, which waits for any view that still uses it.
            self.database.values.files = ()
