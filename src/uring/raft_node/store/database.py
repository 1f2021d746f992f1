"""A data directory's open database, shared by the reactor and several other threads."""

import math
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from itertools import chain, islice, pairwise
from time import monotonic, perf_counter, thread_time
from typing import Any, NamedTuple

from attrs import define, field

from uring.raft_node.store.failures import Health
from uring.raft_node.store.fixed_files import FixedFiles
from uring.raft_node.store.leveldb import (
    COMPACTED_TABLES,
    MIB,
    TABLE_BYTES_MIN,
    Cursor,
    CursorReusingSnapshot,
    LevelDB,
    Readable,
    open_cursor,
    read,
    seek_all,
)
from uring.raft_node.store.records import APPENDED_END, COVERED, DATA
from uring.raft_node.store.tombstones import CopiedValue, Gaps
from uring.raft_node.store.value_log import Files, ValueLog, resolve
from uring.utils.batching import slices

LARGE_STORE_BYTES = 512 * MIB
"""From this size on, a store's compactions are too expensive to be left to themselves."""
BUSY_SECONDS = 10.0
"""A large store that is flushed more often than this is compacting most of the time."""
SEEK_KEYS = 4
"""The minimum number of keys for which :meth:`Database.read_all` uses a LevelDB iterator."""
SEEK_SECONDS = 0.1
"""The iterator's timeout, after which ``read_all`` falls back to one ``get`` per key."""
PART_KEYS = 2048
"""The maximum number of keys that ``read_all`` reads with one iterator.  With many more keys, even
a healthy iterator could time out (SEEK_SECONDS) on a busy machine."""
KEY_SECONDS = 75e-6
"""The iterator's CPU time budget in seconds per key.  If an iterator exceeds its budget by t
seconds, ``read_all`` uses ``get`` instead of iterators for the next 20 * t seconds."""
STEP_SECONDS = 0.001
"""A longer step has skipped thousands of deleted keys, and counts as exceeding that budget.  Among
a million live keys, an iterator's longest step takes about a third of this."""
LARGE_STORE_SECONDS = 400e-6, 0.03
"""The same two budgets for a large store, whose iterators have many page faults."""
READ_BYTES = 8 * MIB
"""A multi-key read stops early once its values add up to this many bytes."""
UNLIMITED = b"\xff" * 8192
"""A sentinel that sorts after every key of the state, as no key is much longer than 4096 bytes."""
_CHUNK, _CHUNK_BYTES = 256, 4 * MIB
"""The maximum number of items and of bytes in one chunk of an iteration.  The database's lock is
released between chunks."""
_LONG_CHUNKS = 8
"""The factor by which chunks may outgrow :data:`_CHUNK` in a long iteration, to save seeks."""
_FIRST_CHUNK, _FIRST_CHUNK_BYTES = 4, 4096
"""The limits for an iteration's first chunk.  They are small because many callers stop after the
first few items."""
_DATA_BYTES = len(DATA)


class Source(NamedTuple):
    """The data that an iteration reads.

    ``db`` is LevelDB or a snapshot of it, ``files`` are the value log's files, and ``gaps`` are the
    known ranges of deleted keys.
    """

    db: Readable
    files: Files
    gaps: Gaps


Reading = Callable[[], AbstractContextManager[Source]]
"""A function that returns a context manager for reading.  The context manager takes the database's
lock, provides a :class:`Source`, and converts read errors into :exc:`StoreFailed`."""


@define(eq=False)
class Database:
    """An open LevelDB and its value log.

    Installing a Raft snapshot closes and replaces both.  To keep that from happening during a read,
    a reader holds one of two locks, called *gates*: ``gate`` or ``view_gate``.
    """

    db: LevelDB
    values: ValueLog
    health: Health
    fixed_files: FixedFiles | None = None
    """None while LevelDB is closed."""
    table_bytes: int = TABLE_BYTES_MIN
    is_large: bool = field(default=False, init=False)
    """Whether the tables had at least LARGE_STORE_BYTES at the last flush."""
    _flushed_at: tuple[float, float] = field(default=(-math.inf, -math.inf), init=False)
    """The times of the last two flushes."""
    gate: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps LevelDB from being closed while the reactor thread uses it.  Other
    threads must hold it only briefly, or they would block the reactor."""
    view_gate: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps LevelDB from being closed while a ``StateView`` is read.  It is separate
    from ``gate``, so that long reads do not block the reactor."""
    gaps: Gaps = field(factory=Gaps, init=False)
    """The known ranges of deleted keys, which iterators skip (see ``tombstones.py``)."""
    reads: int = field(default=0, init=False)
    """The number of keys that :meth:`read_one` and :meth:`read_all` have read."""
    read_seconds: float = field(default=0.0, init=False)
    _thread: ThreadPoolExecutor = field(factory=lambda: ThreadPoolExecutor(1), init=False)
    _next_seek: float = field(default=0.0, init=False)
    _releases: list[weakref.finalize[Any, object]] = field(factory=list, init=False)
    """A function for each snapshot, which closes it.  plyvel reads invalid memory if the cycle
    collector frees a snapshot that was not closed before its database.  That crashes Python 3.15.
    """

    @property
    def files(self) -> Files:
        return self.values.files

    @contextmanager
    def reading(self) -> Iterator[Source]:
        """Hold the ``gate`` lock, and provide the live database as a :class:`Source`."""
        with self.gate, self.health:
            yield Source(self.db, self.files, self.gaps)

    def snapshot(self, owner: object) -> tuple[Source, Callable[[], object]]:
        """Return a LevelDB snapshot and a function that closes it.  Requires the ``gate`` lock.

        At the latest, the snapshot is closed with the database, or when ``owner`` is collected.
        """
        snapshot = CursorReusingSnapshot(self.db.snapshot())
        release = weakref.finalize(owner, snapshot.close)
        release.atexit = False
        self._releases = [each for each in self._releases if each.alive]
        self._releases.append(release)
        return Source(snapshot, self.files, self.gaps), release

    def close(self) -> None:
        """Close LevelDB and its snapshots.  Requires both gates."""
        # A read since wait_for_seek() may have left another iterator running.
        self._thread.shutdown()
        # Create a new executor, because reads continue after a snapshot replaces the database.
        self._thread = ThreadPoolExecutor(1)
        self.fixed_files = None
        for release in self._releases:
            release()
        self.db.close()

    def is_displaced(self) -> bool:
        """Return whether somebody has replaced files that are in use.  Raises OSError."""
        # Another thread may be installing a snapshot, and its disk may hang.
        if not self.gate.acquire(blocking=False):
            return False
        try:
            fixed = self.fixed_files
            # Of the value log's files, only the last one grows, so a copy of the others is as good.
            return fixed is not None and not (fixed.are_in_place() and self.files[-1].is_in_place())
        finally:
            self.gate.release()

    def write(self, records: Mapping[bytes, bytes | None], covered: bytes | None = None) -> None:
        """Write records of the replicated state in one atomic batch.  A None value deletes its key.

        ``covered`` is the encoded ``Covered`` record, which stores the applied index.  Only one
        thread at a time may write.
        """
        keys = sorted(records)  # LevelDB inserts sorted keys faster
        stored = []
        deleted = []
        with self.db.write_batch(transaction=True) as batch:
            for key in keys:
                name = DATA + key
                value = records[key]
                if value is None:
                    batch.delete(name)
                    deleted.append(name)
                else:
                    batch.put(name, value)
                    stored.append(name)
            if covered is not None:
                batch.put(COVERED, covered)
            with self.gate:
                # Readers add the gaps (ranges of deleted keys) that they find to ``self.gaps``.  A
                # gap found during this write is unreliable, because the reader may have seen the
                # data from before or after the write.  So give readers a throwaway copy until the
                # write is done.  The original stays unchanged for the existing views.
                gaps = self.gaps.copy()
                self.gaps = self.gaps.copy()
            if deleted:
                with open_cursor(self.db) as cursor:
                    gaps.delete(cursor, deleted)
            gaps.put(stored)
        self.gaps = gaps

    def get(self, key: bytes) -> bytes | None:
        """Return the value at ``key``, or None.  Raises :exc:`StoreFailed` on a disk error."""
        with self.gate, self.health:
            return read(self.db, key)

    def read_one(self, key: bytes) -> bytes | None:
        """Like :meth:`get`, but the caller must hold the ``gate`` lock."""
        if self.is_large:
            return self.read_all([key], for_update=False)[0]
        began = perf_counter()
        value = read(self.db, key)
        self.reads += 1
        self.read_seconds += perf_counter() - began
        return value

    def read_all(self, keys: list[bytes], for_update: bool) -> list[bytes | None]:
        """Return the values of the sorted ``keys``.  The caller must hold the ``gate`` lock.

        The result is cut short once the values add up to :data:`READ_BYTES`.

        Set ``for_update`` if the keys are about to be written; see :meth:`_prefers_iterator`.  An
        iterator runs in a helper thread with a timeout, because it can take seconds to skip deleted
        keys.
        """
        parts = slices(keys, PART_KEYS)
        began = perf_counter()
        values = _limited(chain.from_iterable(self._read_part(each, for_update) for each in parts))
        self.reads += len(values)
        self.read_seconds += perf_counter() - began
        return values

    def _read_part(self, keys: list[bytes], for_update: bool) -> Iterable[bytes | None]:
        if self._prefers_iterator(len(keys), for_update) and monotonic() >= self._next_seek:
            self._next_seek = math.inf
            with suppress(TimeoutError):
                return self._thread.submit(self._seek, keys).result(SEEK_SECONDS)
        return (read(self.db, key) for key in keys)

    def _prefers_iterator(self, count: int, for_update: bool) -> bool:
        """Return whether to read with an iterator, although ``get`` takes half the time.

        LevelDB compacts a table that ``get`` has searched in vain some hundred times.  With
        frequently changed keys, it does so over and over.  In a large store, even a light load
        would keep it rewriting everything, unless heavy writes do that anyway.
        """
        if self.is_large:
            return monotonic() - self._flushed_at[0] > 2 * BUSY_SECONDS
        return for_update and count >= SEEK_KEYS

    def _seek(self, keys: list[bytes]) -> list[bytes | None]:
        times = [thread_time()]
        values = _limited(_noting_times(seek_all(self.db, keys), times))
        steps = [later - earlier for earlier, later in pairwise(times)]
        # Adjacent keys need no seek, so their budget would hide a walk through many deleted keys.
        per_key, per_step = LARGE_STORE_SECONDS if self.is_large else (KEY_SECONDS, STEP_SECONDS)
        skipping = sum(each for each in steps if each > per_step)
        excess = max(sum(steps) - len(keys) * per_key, skipping)
        self._next_seek = monotonic() + 20 * excess
        return values

    def wait_for_seek(self) -> None:
        """Wait for any timed-out iterator in the helper thread, without blocking readers."""
        self._thread.submit(lambda: None).result()

    def size(self, start: bytes = b"", stop: bytes = b"\xff") -> int:
        """Return the approximate size on disk of the keys from ``start`` up to ``stop``."""
        with self.gate:
            return self.db.approximate_size(start, stop)

    def note_flush(self) -> None:
        """Call this whenever a flush, a start or a snapshot may have changed the tables' size."""
        self.is_large = self.size() >= LARGE_STORE_BYTES
        self._flushed_at = self._flushed_at[1], monotonic()

    def level_0_tables(self) -> int:
        """Return the number of flushed tables that LevelDB has not compacted yet."""
        with self.gate:
            return int(self.db.get_property(b"leveldb.num-files-at-level0"))

    def compaction_bytes(self) -> int:
        """Return how much free disk space one of LevelDB's compactions can need."""
        return min(self.size(), COMPACTED_TABLES * self.table_bytes)


def _noting_times(values: Iterable[bytes | None], times: list[float]) -> Iterator[bytes | None]:
    for value in values:
        times.append(thread_time())
        yield value


def _limited(values: Iterable[bytes | None]) -> list[bytes | None]:
    """Return the leading ``values``, stopping once they add up to :data:`READ_BYTES`."""
    found = []
    size = 0
    for value in values:
        found.append(value)
        if value:
            size += len(value)
            if size >= READ_BYTES:
                break
    return found


def range_of(prefix: bytes, start: bytes, stop: bytes) -> tuple[bytes, bytes]:
    """Return the start and end of the range of keys that begin with ``prefix``.

    A non-empty ``start`` or ``stop`` narrows the range.  A range without an upper bound ends at
    :data:`UNLIMITED`.
    """
    # The range ends at the prefix with its last byte incremented.  Strip trailing 0xff bytes first,
    # because they cannot be incremented.
    stem = prefix.rstrip(b"\xff")
    end = stem[:-1] + bytes((stem[-1] + 1,)) if stem else UNLIMITED
    return max(prefix, start), min(end, stop or end)


def iterate_state(
    reading: Reading,
    start: bytes,
    stop: bytes,
    with_values: bool = True,
    cached: Callable[[bytes], bytes | None] = lambda key: None,
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the replicated state's records with ``start <= key < stop``.

    If ``with_values`` is false, all values are empty.  ``cached`` returns a key's value if it is
    already in memory.  That avoids copying the value out of LevelDB, which would take longer than
    the rest of the iteration.

    The database's lock is released after every few hundred items, or sooner if they are large.
    Raises :exc:`StoreFailed` on a disk error.
    """
    return chain.from_iterable(_chunks(reading, start, stop, cached if with_values else None))


def _chunks(
    reading: Reading, start: bytes, stop: bytes, cached: Callable[[bytes], bytes | None] | None
) -> Iterator[list[tuple[bytes, bytes]]]:
    count_max = _FIRST_CHUNK
    bytes_max = _FIRST_CHUNK_BYTES
    count = 0
    gaps = None
    with ExitStack() as opened:
        while start < stop:
            with reading() as source:
                # Reuse the cursor across chunks, because a new cursor must seek, which is slow if
                # the values are large.  Open a new cursor only if the database was written to or
                # replaced.  Both events create a new ``gaps`` object.
                if source.gaps is not gaps:
                    opened.close()
                    cursor = opened.enter_context(open_cursor(source.db))
                    gaps = source.gaps
                    copied = CopiedValue()
                    rest = gaps.walk(cursor, DATA + start, DATA + stop, copied)
                names = islice(rest, count_max)
                if cached is None:
                    items = [(name[_DATA_BYTES:], b"") for name in names]
                    size = 0
                else:
                    items, size = _with_values(
                        names, cursor, copied, source.files, cached, bytes_max
                    )
            yield items
            if len(items) < count_max and size <= bytes_max:
                return
            start = items[-1][0] + b"\x00"
            count += len(items)
            count_max = min(8 * count_max, max(_CHUNK, count // 2), _LONG_CHUNKS * _CHUNK)
            bytes_max = min(8 * bytes_max, _CHUNK_BYTES)


def _with_values(
    names: Iterator[bytes],
    cursor: Cursor,
    copied: CopiedValue,
    files: Files,
    cached: Callable[[bytes], bytes | None],
    bytes_max: int,
) -> tuple[list[tuple[bytes, bytes]], int]:
    """Read the value of each key in ``names``; return the items and the values' total size.

    Iterating over ``names`` must move ``cursor`` to each key.  Reading stops after the item that
    takes the total past ``bytes_max``.
    """
    items = []
    size = 0
    for name in names:
        key = name[_DATA_BYTES:]
        value = cached(key)
        if value is None:
            value = copied.value if copied.key == name else cursor.value()
            # The value may be a pointer into the value log, but only for an append-only key.
            # Clients' keys sort after APPENDED_END, so they can skip the call.
            if name < APPENDED_END:
                value = resolve(files, name, value)
        items.append((key, value))
        size += len(value)
        if size > bytes_max:
            break
    return items, size
