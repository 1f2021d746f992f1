"""The open database of a data directory, which several threads read and write."""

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
"""The minimum number of keys for which an iterator is used, and the iterator's time-out."""
PART_KEYS = 2048
"""The keys for one iterator.  Many more could reach its time-out on a busy machine."""
KEY_SECONDS = 75e-6
"""The time limit per key.  If an iterator exceeds it, iterators pause for 20 times the excess."""
READ_BYTES = 8 * MIB
"""The size of the values at which a read of several keys ends."""
UNLIMITED = b"\xff" * 8192
"""Greater than all keys of the replicated state, which have little more than 4096 bytes."""
_CHUNK, _CHUNK_BYTES = 256, 4 * MIB
"""The limits for the items that are read at once, while a gate is held."""
_LONG_CHUNKS = 8
"""The chunks of a long iteration grow to this many times :data:`_CHUNK`, which saves seeks."""
_FIRST_CHUNK, _FIRST_CHUNK_BYTES = 4, 4096
"""The limits at the start of an iteration, because many callers need only the first items."""
_DATA_BYTES = len(DATA)


class Source(NamedTuple):
    """The source of an iteration: LevelDB or a snapshot of it, its value log, and its gaps."""

    db: Readable
    files: Files
    gaps: Gaps


Reading = Callable[[], AbstractContextManager[Source]]
"""Takes the gate of a source, and turns the errors of reads into :exc:`StoreFailed`."""


@define(eq=False)
class Database:
    """An open LevelDB with its value log, which threads may use while a snapshot replaces them."""

    db: LevelDB
    values: ValueLog
    health: Health
    gate: threading.Lock = field(factory=threading.Lock, init=False)
    """Held while the reactor uses LevelDB, which must not be closed meanwhile.  Other threads hold
    it only briefly."""
    view_gate: threading.Lock = field(factory=threading.Lock, init=False)
    """Held while a view is read, so that the reactor does not wait for long reads."""
    gaps: Gaps = field(factory=Gaps, init=False)
    """The gaps in the replicated state."""
    _thread: ThreadPoolExecutor = field(factory=lambda: ThreadPoolExecutor(1), init=False)
    _next_seek: float = field(default=0.0, init=False)

    @property
    def files(self) -> Files:
        return self.values.files

    @contextmanager
    def reading(self) -> Iterator[Source]:
        """See :data:`Reading`."""
        with self.gate, self.health:
            yield Source(self.db, self.files, self.gaps)

    def snapshot(self) -> Source:
        """Return the present content, which must be closed.  The caller must hold the gate."""
        return Source(self.db.snapshot(), self.files, self.gaps)

    def write(self, records: Mapping[bytes, bytes | None], covered: bytes | None = None) -> None:
        """Write records of the replicated state in one batch; None deletes a key.

        ``covered`` is the record of the applied index.  Only one thread at a time may write.
        """
        keys = sorted(records)  # LevelDB inserts them faster in this order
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
                # A gap that is found during the write is true either before or after it.  It goes
                # to a copy, which is discarded, and not to the views of the present content.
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
        """Return the values at ascending ``keys``.  The caller must hold the gate.

        The result is shorter if it reaches :data:`READ_BYTES`.

        Many calls of ``get`` make LevelDB merge its tables, again and again if keys are also
        written.  An iterator avoids this, but can take seconds to skip deleted keys.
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
        """Wait until an abandoned iterator has ended, so that LevelDB can be closed."""
        self._thread.shutdown()
        self._thread = ThreadPoolExecutor(1)  # for the database of a snapshot

    def size(self, start: bytes = b"", stop: bytes = b"\xff") -> int:
        """Return the approximate size of the tables from ``start`` up to ``stop``."""
        with self.gate:
            return self.db.approximate_size(start, stop)


def _limited(values: Iterable[bytes | None]) -> list[bytes | None]:
    """Return the first values, until they have :data:`READ_BYTES` together."""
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
    """Return the range of the keys with ``prefix``, from ``start`` up to ``stop`` if it is given.

    The end of the range of all keys is :data:`UNLIMITED`.
    """
    stem = prefix.rstrip(b"\xff")  # all keys with the prefix sort before its successor
    end = stem[:-1] + bytes((stem[-1] + 1,)) if stem else UNLIMITED
    return max(prefix, start), min(end, stop or end)


def iterate_state(
    reading: Reading,
    start: bytes,
    stop: bytes,
    with_values: bool = True,
    cached: Callable[[bytes], bytes | None] = lambda key: None,
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records of the replicated state from ``start`` up to, but not including, ``stop``.

    Without ``with_values``, all values are empty.  ``cached`` returns values that are in memory:
    copies of them would need new pages, which takes longer than the rest of the iteration.

    The gate is released after every few hundred items, or earlier if they are large.  Raises
    :exc:`StoreFailed`.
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
                # A seek reads a block of each level, however large the value in it is.  So the
                # cursor is kept until the database is written or replaced, which gives it new gaps.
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
    """Return the items that ``names`` moves the cursor to, and the size of their values.

    The first item that exceeds ``bytes_max`` is the last one.
    """
    items = []
    size = 0
    for name in names:
        key = name[_DATA_BYTES:]
        value = cached(key)
        if value is None:
            value = cursor.value()
            if name < APPENDED_END:  # saves a call for the keys of clients
                value = resolve(files, name, value)
        items.append((key, value))
        size += len(value)
        if size > bytes_max:
            break
    return items, size
