"""The replicated state on disk, together with the index of the last entry applied to it.

Committed changes are collected in memory, are written to LevelDB in batches, and become durable
when LevelDB flushes them.  After a crash the state is as it was flushed last, and the node applies
the later entries of the log again.
"""

from __future__ import annotations

import contextlib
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
"""Keys that are deleted in one batch; other writes wait for it."""
LARGE, PENDING_MAX = 8, 24
"""The limits for the changes that no thread is writing, and for all pending changes, as multiples
of ``gather_bytes``.  The second one has room for the largest entry, and for small ones after it."""
ROOM = 3
"""The same for the pending changes from which work that can wait should do so."""


@define(eq=False)
class StateStore:
    """The replicated keys and values, the applied index, and the members with their addresses."""

    _directory: Path
    database: Database
    log: LogStore
    applied_index: int = field(default=0, init=False)
    applied_term: int = field(default=0, init=False)
    installed: tuple[int, int] = field(default=(0, 0), init=False)
    """The index and the term of the snapshot that this state began with."""
    conf_state: ConfState = field(default=ConfState(), init=False)
    member_addresses: dict[int, str] = field(factory=dict, init=False)
    cluster_version: int = field(default=1, init=False)
    """The cluster version; 1 if none is recorded."""
    synced_index: int = field(default=0, init=False)
    """The applied index that is certainly durable.  Invariant: synced_index <= applied_index."""
    _is_syncing: bool = field(default=False, init=False)
    """Whether a job of :meth:`sync` is under way."""
    _installations: int = field(default=0, init=False)
    """The number of snapshots that have replaced the state since it was opened."""
    gather_bytes: int = PENDING_BYTES
    """The size of the pending changes above which they are written."""
    _pending: Pending = field(factory=Pending, init=False)
    cache: RecordCache = field(factory=RecordCache, init=False)
    _writer: DatabaseWriter = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._writer = DatabaseWriter(self.database, HeldFiles(self._directory / DATABASE))

    @property
    def db(self) -> LevelDB:
        return self.database.db

    @property
    def health(self) -> Health:
        return self.database.health

    def load(self) -> None:
        """Read the applied index and the membership.  Raises :exc:`StoreFailed`."""
        with self.health:
            installed = load(self.db, INSTALLED, tuple[int, int])
            if installed is None:
                raise StoreDamaged("the state lacks its installation record")
            self.installed = installed
            covered = load(self.db, COVERED, Covered) or Covered()
            # To find out that this key does not exist, LevelDB opens the tables of the last
            # flushes.  That fails if one of them is cut off.
            read(self.db, COVERED + b"\xff")
        self.applied_index = self.synced_index = covered.index  # LevelDB has only flushed changes
        self.applied_term = covered.term
        self.cluster_version = covered.cluster_version
        self.conf_state = covered.conf_state
        self.member_addresses = covered.addresses
        self.cache.clear()
        self._pending.clear()

    # -- reading ---------------------------------------------------------------------------------

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed`."""
        health = self.database.health
        records = self.cache.records
        if health.failure is not None:
            health.check()
        if key in records:
            return records[key]
        with self.database.gate, health:  # an installation waits for the gate
            for each in (self._pending.current, *reversed(self._pending.writing)):
                if key in each.writes:
                    value = each.writes[key]
                    break
            else:
                value = read(self.database.db, DATA + key)
            self.cache.add(key, value)
        return value

    def get_all(self, keys: Sequence[bytes], for_update: bool = False) -> dict[bytes, bytes | None]:
        """Return the values under ``keys``, or None where there is none.

        After several MiB were read from the disk, the remaining keys are left out.
        ``for_update`` says that the keys are about to be written (see :meth:`Database.read_all`).
        Raises :exc:`StoreFailed`.
        """
        cached = self.cache.records
        found = {key: cached[key] for key in keys if key in cached}
        if len(found) < len(keys):
            missing = [key for key in keys if key not in found]
            if missing:  # otherwise, only some keys were repeated
                found |= self._read(missing, for_update)
        return found

    def _read(self, keys: list[bytes], for_update: bool = False) -> dict[bytes, bytes | None]:
        """Read records that the cache lacks, and add them to it."""
        found: dict[bytes, bytes | None] = {}
        with self.database.gate, self.health:  # an installation waits for the gate
            for each in (*self._pending.writing, self._pending.current):
                found |= {key: each.writes[key] for key in filter(each.writes.__contains__, keys)}
            # Neighbours are in the same block, and near to each other in the memtable.
            missing = sorted(filterfalse(found.__contains__, keys))
            values = self.database.read_all([DATA + key for key in missing], for_update)
            found.update(zip(missing, values, strict=False))
            self.cache.update(found)
        return found

    def iterate(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[Item]:
        """Yield the keys with ``prefix`` and their values, in ascending order.

        The range begins at ``start``, and ends before ``stop`` if it is given; both are whole keys.
        The keys are read in several steps, so the result may include later commits.  Raises
        :exc:`StoreFailed`.
        """
        return self.iterate_range(*range_of(prefix, start, stop), with_values=True)

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Yield the keys of :meth:`iterate`, without reading their values."""
        items = self.iterate_range(*range_of(prefix, start, stop), with_values=False)
        return (key for key, _ in items)

    def iterate_range(self, start: bytes, stop: bytes, with_values: bool) -> Iterator[Item]:
        """Yield the items from ``start`` up to ``stop``; some lack values if none are wanted."""
        reading = self.database.reading
        cached = self.cache.records.get
        stored = partial(iterate_state, reading, with_values=with_values, cached=cached)
        with self.database.gate, self.health:  # an installation clears the pending changes
            return self._pending.overlay().iterate(stored, start, stop)

    @property
    def snapshot_meta(self) -> SnapshotMeta:
        """The index, the term and the membership of the present state."""
        return SnapshotMeta(self.applied_index, self.applied_term, self.conf_state)

    # -- writing ---------------------------------------------------------------------------------

    def begin(self) -> StateTransaction:
        """Begin a transaction.  Only one can be open, as they are not isolated from each other."""
        self.health.check()
        return StateTransaction(self, self.cache.records, self._installations)

    def apply(self, transaction: StateTransaction, index: int, term: int) -> None:
        """Add the changes of a transaction; only :meth:`StateTransaction.commit` calls this."""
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
        # The thread that writes is too slow, so this one helps.  It would take too long with large
        # changes or with deletions, which are written here only if the caller has not waited.
        if pending.current.size >= self.gather_bytes and pending.has_job:
            is_quick = pending.size < LARGE * self.gather_bytes and not pending.has_deletions()
            if is_quick or was_behind:
                self.write_all()

    @property
    def is_behind(self) -> bool:
        """Whether so much is pending that the next commit should wait for :meth:`write`.

        Small commits can continue while a thread writes one large commit.
        """
        pending = self._pending
        unit = self.gather_bytes
        return pending.current.size >= LARGE * unit or pending.size >= PENDING_MAX * unit

    @property
    def has_room(self) -> bool:
        """Whether a large commit would not make the store fall behind; see :attr:`is_behind`."""
        return self._pending.size < ROOM * self.gather_bytes

    @property
    def wants_write(self) -> bool:
        """Whether there are so many pending changes that :meth:`write` should be called."""
        return self._pending.size >= self.gather_bytes and not self._pending.has_job

    def write(self) -> Job:
        """Return the job that writes all pending changes to LevelDB.  Raises :exc:`StoreFailed`."""
        generations = self._seal()
        for generation in generations:
            generation.has_job = True
        return Job(partial(self._writer.write, generations), self._forget_written)

    def _seal(self) -> list[Generation]:
        """End the present generation, and return all that LevelDB may lack."""
        self.health.check()
        if not self._pending.current.is_empty:
            members = self.conf_state, self.member_addresses
            self._pending.seal(
                Covered(self.applied_index, self.applied_term, *members, self.cluster_version)
            )
        return list(self._pending.writing)

    def write_all(self) -> None:
        """Write all pending changes to LevelDB now.  Raises :exc:`StoreFailed`."""
        if self._pending.writing or not self._pending.current.is_empty:
            job = self.write()
            job.write()
            job.done()

    def delete_range(self, start: bytes, end: bytes) -> Job:
        """Return the job that deletes keys that were appended, from ``start`` up to ``end``.

        Pending changes are written first.  As LevelDB flushes its batches in order, no crash leaves
        the deletions without the commit that has allowed them.
        """
        written = self.write()

        def write() -> None:
            written.write()
            self._writer.delete(start, end, DELETED_AT_ONCE)

        return Job(write, written.done)

    def merge(self) -> Iterator[Job]:
        """Yield jobs that release the space of deleted keys; each must end before the next one."""
        start = DATA

        def write() -> None:
            nonlocal start
            start = self._writer.merge(start)

        while start < DATA_END:
            yield Job(write)

    def free_files(self) -> Job:
        """Return the job that frees the space of the files that LevelDB's merges have replaced."""
        return Job(self._writer.free_files)

    def _forget_written(self) -> None:
        with self.database.gate:  # an installation clears the pending changes in another thread
            self._pending.forget_written()

    # -- durability ----------------------------------------------------------------------------

    def sync(self, boundary: int = 0, stored: int | None = None) -> Job:
        """Return the job that makes the present state durable, and compacts the log.

        See :meth:`LogStore.flush` for the arguments.  The job may wait for a compaction of LevelDB,
        so it belongs in a disk thread that the log does not use.  Only one of these jobs may be
        under way.  Raises :exc:`StoreFailed`.
        """
        if self._is_syncing:
            raise RuntimeError("the previous job has not ended")
        if stored is None:
            stored = min(self.applied_index, self.log.trailing(STORED_BYTES))
        if max(boundary, stored) > self.applied_index:
            raise ValueError(f"the state is at {self.applied_index}")
        written = self.write()
        log = self.log.flush(boundary, stored)
        self._is_syncing = True
        index = self.applied_index
        installations = self._installations

        def is_current() -> bool:
            """A job of the state before a snapshot says nothing about the state after it."""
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
        """Store the identity of the data directory durably.  Raises :exc:`StoreFailed`."""
        self._writer.flush(lambda db: db.put(IDENTITY, encode(IDENTITY, identity)))

    # -- views and snapshots ---------------------------------------------------------------------

    def snapshot_reader(self, skipped: tuple[bytes, bytes] = (b"", b"")) -> SnapshotReader:
        """Return a reader of the present state, which must be closed after use.

        The snapshot leaves out the keys from the first one of ``skipped`` up to the second.
        """
        keys = DATA + skipped[0], DATA + skipped[1]
        reader = SnapshotReader(self.database, self._writer_for_view(), self.snapshot_meta, keys)
        self._hold(reader)
        return reader

    def view(self) -> StateView:
        """Return a view of the present state, which must be closed after use.

        Pending changes are written by the thread that reads the view first.
        """
        view = StateView(self.database, self._writer_for_view())
        self._hold(view)
        return view

    def _writer_for_view(self) -> Callable[[], None]:
        """Return a function that writes the changes that are pending now, in any thread."""
        self._forget_written()
        return partial(self._writer.write, self._seal())

    def _hold(self, view: StateView) -> None:
        """Let ``view`` keep the content of LevelDB as soon as that has all sealed generations."""
        with self.database.gate, self.health:
            writing = self._pending.writing
            if writing and not writing[-1].written:
                writing[-1].on_written.append(view.hold)
            else:
                view.hold()

    def snapshot_writer(self) -> SnapshotWriter:
        """Return the writer of a received snapshot, which replaces an unfinished one."""
        return SnapshotWriter(self._directory, self.health)

    def install(self, writer: SnapshotWriter, identity: Identity) -> Job:
        """Return the job that replaces the state by a finished snapshot, and begins an empty log.

        No write of the log may be under way.  Raises :exc:`StoreFailed`, and :exc:`ValueError` if
        the snapshot is unfinished or older than the state.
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
        """Swap the directories in a disk thread; reads wait for some 20 ms."""
        self.health.check()
        with self._writer.closed(), self.health:
            self._installations += 1
            swap_in(self._directory)
            self._writer.reopen(self._directory / DATABASE)
            self.load()
        with self.health:
            remove_leftovers(self._directory)

    # -- closing ---------------------------------------------------------------------------------

    def flush_before_close(self) -> None:
        """Flush the present state, so that the next start has fewer entries to apply again."""
        # If an installation was interrupted, the log still belongs to the replaced state.
        is_complete = self.log.first_index() > self.installed[0]
        if self.health.failure is None and is_complete and not self._is_syncing:
            with contextlib.suppress(StoreFailed):  # the log has everything
                self.sync().write()

    def close(self) -> None:
        """Flush the present state, and close the database, which no thread may use any more."""
        self.flush_before_close()
        with self._writer.closed():
            self.database.values.files = ()  # closes them, unless a view still needs them
