"""A data directory's open database, shared by the reactor and several other threads."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from itertools import chain, islice
from time import monotonic, thread_time
from typing import NamedTuple

from attrs import define, field

from uring.raft_node.store.failures import Health
from uring.raft_node.store.leveldb import (
    MIB,
    Cursor,
    LevelDB,
    Readable,
    open_cursor,
    read,
    seek_all,
)
from uring.raft_node.store.records import APPENDED_END, COVERED, DATA
from uring.raft_node.store.tombstones import Gaps
from uring.raft_node.store.value_log import Files, ValueLog, resolve
from uring.utils.batching import batched

SEEK_KEYS, SEEK_SECONDS = 4, 0.1
""":meth:`Database.read_all` uses an iterator for SEEK_KEYS or more keys, and falls back to single
reads if the iterator takes longer than SEEK_SECONDS."""
PART_KEYS = 2048
"""The maximum number of keys read with one iterator.  Many more could exceed SEEK_SECONDS on a busy
machine."""
KEY_SECONDS = 75e-6
"""An iterator's CPU time budget per key.  After an iterator exceeds its budget, single reads are
used instead for 20 times the excess."""
READ_BYTES = 8 * MIB
"""A multi-key read stops early once its values add up to this many bytes."""
UNLIMITED = b"\xff" * 8192
"""A sentinel that sorts after every key of the state.  Real keys have little over 4096 bytes."""
_CHUNK, _CHUNK_BYTES = 256, 4 * MIB
"""The number of items and bytes that an iteration reads each time it takes the database's lock."""
_LONG_CHUNKS = 8
"""A long iteration grows its chunks to this multiple of :data:`_CHUNK` items, to save seeks."""
_FIRST_CHUNK, _FIRST_CHUNK_BYTES = 4, 4096
"""The limits for an iteration's first chunk.  They are small because many callers stop after the
first few items."""
_DATA_BYTES = len(DATA)


class Source(NamedTuple):
    """What an iteration reads: LevelDB or a snapshot of it, the value files, and the known gaps."""

    db: Readable
    files: Files
    gaps: Gaps


Reading = Callable[[], AbstractContextManager[Source]]
"""A function returning a context manager that locks and provides a :class:`Source`, and converts
read errors into :exc:`StoreFailed`."""


@define(eq=False)
class Database:
    """An open LevelDB and its value log.

    Installing a Raft snapshot closes and replaces both.  Readers prevent that by holding one of two
    locks, called *gates*.
    """

    db: LevelDB
    values: ValueLog
    health: Health
    gate: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps LevelDB from being closed while the reactor thread uses it.  Other
    threads must hold it only briefly, or they would block the reactor."""
    view_gate: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps LevelDB from being closed while a view is read.  It is separate from
    ``gate``, so that long reads do not block the reactor."""
    gaps: Gaps = field(factory=Gaps, init=False)
    """The known ranges of deleted keys, which iterators skip (see ``tombstones.py``)."""
    _thread: ThreadPoolExecutor = field(factory=lambda: ThreadPoolExecutor(1), init=False)
    _next_seek: float = field(default=0.0, init=False)

    @property
    def files(self) -> Files:
        return self.values.files

    @contextmanager
    def reading(self) -> Iterator[Source]:
        """Hold ``gate`` and provide the live database as a :class:`Source`."""
        with self.gate, self.health:
            yield Source(self.db, self.files, self.gaps)

    def snapshot(self) -> Source:
        """Take a LevelDB snapshot.  The caller must hold ``gate``, and close the snapshot later."""
        return Source(self.db.snapshot(), self.files, self.gaps)

    def write(self, records: Mapping[bytes, bytes | None], covered: bytes | None = None) -> None:
        """Write records of the replicated state in one atomic batch.  A None value deletes its key.

        ``covered`` is the encoded record of the applied index.  Only one thread at a time may
        write.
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
                # A gap that a reader finds during this write may be valid only before the write, or
                # only after it.  Give readers a throwaway copy to record such gaps in, so that they
                # reach neither the existing views nor the gaps used afterwards.
                gaps = self.gaps.copy()
                self.gaps = self.gaps.copy()
            if deleted:
                with open_cursor(self.db) as cursor:
                    gaps.delete(cursor, deleted)
            gaps.put(stored)
        self.gaps = gaps

    def get(self, key: bytes) -> bytes | None:
        """Return the value at ``key``, or None.  Raises :exc:`StoreFailed`."""
        with self.gate, self.health:
            return read(self.db, key)

    def read_all(self, keys: list[bytes], for_update: bool) -> list[bytes | None]:
        """Return the values of the sorted ``keys``.  The caller must hold ``gate``.

        The result is cut short once the values add up to :data:`READ_BYTES`.

        Many calls to ``get`` trigger LevelDB compactions, over and over if the keys are also being
        written.  With ``for_update``, an iterator is therefore tried first.  An iterator can take
        seconds to skip deleted keys, so it runs in a helper thread with a timeout.
        """
        parts = batched(keys, PART_KEYS)
        return _limited(chain.from_iterable(self._read_part(each, for_update) for each in parts))

    def _read_part(self, keys: list[bytes], for_update: bool) -> Iterable[bytes | None]:
        if for_update and len(keys) >= SEEK_KEYS and monotonic() >= self._next_seek:
            self._next_seek = math.inf
            with suppress(TimeoutError):
                return self._thread.submit(self._seek, keys).result(SEEK_SECONDS)
        return (read(self.db, key) for key in keys)

    def _seek(self, keys: list[bytes]) -> list[bytes | None]:
        expected = thread_time() + len(keys) * KEY_SECONDS
        values = _limited(seek_all(self.db, keys))
        self._next_seek = monotonic() + 20 * (thread_time() - expected)
        return values

    def wait_for_seek(self) -> None:
        """Wait for any timed-out iterator in the helper thread, so that LevelDB can be closed."""
        self._thread.shutdown()
        self._thread = ThreadPoolExecutor(1)  # needed again if a snapshot replaces the database

    def size(self, start: bytes = b"", stop: bytes = b"\xff") -> int:
        """Return the approximate size of the tables from ``start`` up to ``stop``."""
        with self.gate:
            return self.db.approximate_size(start, stop)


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
    """Return the key range of ``prefix``, narrowed by ``start`` and ``stop`` unless they are empty.

    A range without an upper bound ends at :data:`UNLIMITED`.
    """
    # The range ends at the prefix with its last byte incremented; 0xff cannot be incremented.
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

    If ``with_values`` is false, all values are empty.  ``cached`` looks up values that are already
    in memory.  Reusing them avoids allocating pages for a copy, which would take longer than the
    rest of the iteration.

    The database's lock is released after every few hundred items, or sooner if they are large.
    Raises :exc:`StoreFailed`.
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
                # Reuse the cursor across chunks, because a seek reads one block per level, however
                # large the values in it are.  A new ``gaps`` object means that the database was
                # written to or replaced, and only then is a new cursor needed.
                if source.gaps is not gaps:
                    opened.close()
                    cursor = opened.enter_context(open_cursor(source.db))
                    gaps = source.gaps
                    rest = gaps.walk(cursor, DATA + start, DATA + stop)
                names = islice(rest, count_max)
                if cached is None:
                    items = [(name[_DATA_BYTES:], b"") for name in names]
                    size = 0
                else:
                    items, size = _with_values(names, cursor, source.files, cached, bytes_max)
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
            value = cursor.value()
            if name < APPENDED_END:  # clients' keys never hold pointers, so skip the call
                value = resolve(files, name, value)
        items.append((key, value))
        size += len(value)
        if size > bytes_max:
            break
    return items, size
