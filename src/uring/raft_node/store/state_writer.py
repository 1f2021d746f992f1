"""The writes of the state to LevelDB and the value log, and the order in which they are synced."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path

from attrs import define, field

from uring.raft_node.store.database import Database
from uring.raft_node.store.leveldb import LevelDB, end_of_part, flush, open_cursor, open_database
from uring.raft_node.store.open_files import HeldFiles
from uring.raft_node.store.pending import Generation
from uring.raft_node.store.records import COVERED, DATA, DATA_END, encode
from uring.raft_node.store.state_cache import RECORD_OVERHEAD, size_of
from uring.raft_node.store.tombstones import Gaps
from uring.raft_node.store.value_log import open_values


@define(eq=False)
class DatabaseWriter:
    """Changes a database for any thread.  All methods raise :exc:`StoreFailed`.

    Locks are taken in this order: ``_flushing``, ``_writing``, then the gates of the database.
    """

    _database: Database
    _held: HeldFiles
    _deleted: bytes = field(default=b"", init=False)
    """The key up to which :meth:`delete` has deleted all appended keys."""
    _flushing: threading.Lock = field(factory=threading.Lock, init=False)
    """Held during a long job, such as a flush, so that LevelDB is not closed meanwhile."""
    _writing: threading.Lock = field(factory=threading.Lock, init=False)
    """Held during the write of one batch, which can also happen during a flush."""

    def write(self, generations: Iterable[Generation]) -> None:
        """Write those of ``generations`` that no other thread has written, unsynced."""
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
        """Delete the appended keys from ``start`` up to ``end``, in batches of ``batch_keys``."""
        with self._flushing, self._database.health:
            while self._delete_batch(start, end, batch_keys):
                pass
            self._deleted = end

    def _delete_batch(self, start: bytes, end: bytes, count: int) -> bool:
        """Delete the first keys of a range, and tell whether there were any."""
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
        """Release the space of deleted keys in one part of the state, and return its end."""
        with self._flushing, self._database.health:
            stop = end_of_part(self._database.db, start, DATA_END)
            self._flush(lambda db: db.compact_range(start=start, stop=stop))
        return stop

    def flush(
        self, write: Callable[[LevelDB], None], only_if: Callable[[], bool] = lambda: True
    ) -> None:
        """Call ``write``, and make everything durable that was written until then.

        ``only_if`` is asked first, when no snapshot can replace the database any more.
        """
        with self._flushing, self._database.health:
            if only_if():
                self._flush(write)

    def _flush(self, write: Callable[[LevelDB], None]) -> None:
        """Flush LevelDB, which must never make a pointer durable before its value."""
        db = self._database.db
        values = self._database.values
        # Most values are synced first, so that the next sync is short.  While it runs, new values
        # are stored in LevelDB itself, where they cost more.
        values.sync()
        self._held.update()

        # LevelDB may begin a flush by itself during this write.
        self._prepare_values()
        write(db)

        # If it has done so, later values went to the value log again, and are not synced.
        self._prepare_values()
        flush(db)

        # The deletions of old keys are durable now, so nothing can need their files any more.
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
        """Sync the value log, and add no unsynced values to it until LevelDB has begun a flush."""
        with self._writing:
            self._database.values.begin_flush()
        self._database.values.sync()

    @contextmanager
    def closed(self) -> Iterator[None]:
        """Close LevelDB when no other thread uses it, and keep them waiting during the block."""
        database = self._database
        database.wait_for_seek()
        with self._flushing:
            self._held.close()
            with self._writing, database.view_gate, database.gate:
                database.db.close()
                yield

    def reopen(self, path: Path) -> None:
        """Continue with the database at ``path``; only in a block of :meth:`closed`."""
        database = self._database
        database.db = open_database(path)
        database.gaps = Gaps()
        database.values = open_values(path, database.db)
        self._deleted = b""
