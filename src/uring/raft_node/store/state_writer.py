"""Writes the state to LevelDB and the value log, and syncs the two in a crash-safe order."""

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path

from attrs import define, field

from uring.raft_node.store.database import Database
from uring.raft_node.store.fixed_files import FixedFiles
from uring.raft_node.store.leveldb import (
    MERGED_TABLES,
    LevelDB,
    end_of_part,
    flush,
    open_cursor,
    open_database,
)
from uring.raft_node.store.open_files import HeldFiles
from uring.raft_node.store.pending import Generation
from uring.raft_node.store.quick_flush import QuickFlusher
from uring.raft_node.store.records import COVERED, DATA, DATA_END, encode
from uring.raft_node.store.state_cache import RECORD_OVERHEAD, size_of
from uring.raft_node.store.tombstones import Gaps
from uring.raft_node.store.value_log import open_values


@define(eq=False)
class DatabaseWriter:
    """Performs all writes to a database.

    The methods are thread-safe, and raise :exc:`StoreFailed` on a disk error.  To avoid deadlocks,
    locks are always taken in this order: ``_flushing``, ``_writing``, then the database's
    ``view_gate`` and ``gate``.
    """

    _database: Database
    _held: HeldFiles
    _flusher: QuickFlusher
    _deleted: bytes = field(default=b"", init=False)
    """All append-only keys before this key have been deleted by :meth:`delete`."""
    _flushing: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps LevelDB from being closed during a long job, such as a flush."""
    _writing: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that is held while one batch is written.  It is separate from ``_flushing``, so that
    batches can be written during a flush."""

    def write(self, generations: Iterable[Generation]) -> None:
        """Write batches of changes without syncing, skipping any that are already written."""
        for generation in generations:
            with self._writing:
                if not generation.written:
                    self._write(generation)

    def _write(self, generation: Generation) -> None:
        database = self._database
        with database.health:
            covered = encode(COVERED, generation.covered)
            size = size_of(generation.writes, generation.writes.values()) + len(covered)
            appended = database.values.store(generation.appended, size)
            database.write(generation.writes | dict(appended), covered)
        with database.gate:
            generation.written = True
            while generation.on_written:
                generation.on_written.pop()()

    def delete(self, start: bytes, end: bytes, batch_keys: int) -> None:
        """Delete the append-only keys with ``start <= key < end``, ``batch_keys`` at a time."""
        with self._flushing, self._database.health:
            while self._delete_batch(start, end, batch_keys):
                pass
            self._deleted = end

    def _delete_batch(self, start: bytes, end: bytes, count: int) -> bool:
        """Delete the first ``count`` keys of a range, and return whether any were deleted."""
        database = self._database
        with self._writing:
            with open_cursor(database.db) as cursor:
                found = database.gaps.walk(cursor, DATA + start, DATA + end)
                keys = [key[len(DATA) :] for key in islice(found, count)]
            if keys:
                database.values.store({}, len(keys) * RECORD_OVERHEAD)
                database.write(dict.fromkeys(keys))
        return bool(keys)

    def merge(self, start: bytes) -> bytes:
        """Compact a limited key range beginning at ``start``, and return where the range ends."""
        with self._flushing, self._database.health:
            size = MERGED_TABLES * self._database.table_bytes
            stop = end_of_part(self._database.db, start, DATA_END, size)
            self._flush(lambda db: db.compact_range(start=start, stop=stop))
        return stop

    def flush(
        self, write: Callable[[LevelDB], None], only_if: Callable[[], bool] = lambda: True
    ) -> None:
        """Call ``write``, then make everything written so far durable.

        Do nothing if ``only_if()`` returns False.  ``only_if`` is called under the lock that keeps
        a snapshot from replacing the database, so its result stays valid during the flush.
        """
        with self._flushing, self._database.health:
            if only_if():
                self._flush(write)

    def _flush(self, write: Callable[[LevelDB], None]) -> None:
        """Call ``write`` and flush LevelDB.

        The value log is synced first, because LevelDB's pointers into the value log must never be
        durable before the values that they point to.
        """
        db = self._database.db
        values = self._database.values
        # Sync the bulk of the value log in advance, so that _prepare_values() has little left to
        # sync.  It must be quick, because until the flush starts, new values take a more expensive
        # path: they are stored in LevelDB instead of the value log.
        values.sync()
        self._held.update()

        # The write below can fill the memtable and make LevelDB flush on its own, so the values
        # must be synced first.
        self._prepare_values()
        write(db)

        # Prepare again, in case write() made LevelDB flush on its own.  Once a flush has started,
        # other threads go back to appending values without syncing them.
        self._prepare_values()
        if self._database.is_large:
            self._flusher.flush(db, lambda: values.may_flush_by_itself)
        else:
            flush(db)
        self._database.note_flush()
        if self._database.fixed_files is not None:
            self._database.fixed_files.note_flush()

        # The flush has made the deletion of old keys durable.  The files that held their values can
        # be removed, because LevelDB cannot point into them any more, even after a crash.
        with self._writing, self._database.gate:
            removed = values.end_flush(self._deleted)
        for file in removed:
            file.path.unlink()
        self._held.update()

    def free_files(self) -> None:
        """Free the space of the files that LevelDB has deleted since the last flush."""
        with self._flushing, self._database.health:
            self._held.update()

    def _prepare_values(self) -> None:
        """Sync the value log, and keep it synced until LevelDB has started its next flush."""
        with self._writing:
            self._database.values.begin_flush()
        self._database.values.sync()

    @contextmanager
    def closed(self) -> Iterator[None]:
        """Close LevelDB once no thread uses it, and block other threads in the ``with`` block."""
        database = self._database
        database.wait_for_seek()
        with self._flushing:
            self._flusher.wait()
            self._held.close()
            with self._writing, database.view_gate, database.gate:
                database.close()
                yield

    def reopen(self, path: Path) -> None:
        """Switch to the database at ``path``.  Call this only inside a :meth:`closed` block."""
        database = self._database
        database.db = open_database(path)
        database.gaps = Gaps()
        database.values = open_values(path, database.db)
        database.fixed_files = FixedFiles.of(path)
        self._deleted = b""
