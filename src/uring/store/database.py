"""The open database of a data directory, and views of the replicated state in it."""

from __future__ import annotations

import math
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from time import monotonic, thread_time
from typing import Any

from attrs import define, field

from uring.store.failures import Health
from uring.store.leveldb import MIB, read, seek_all
from uring.store.records import DATA
from uring.store.value_log import Files, ValueLog, resolve

SEEK_KEYS, SEEK_SECONDS = 4, 0.1
"""The minimum number of keys for which an iterator is used, and the iterator's time-out."""
KEY_SECONDS = 75e-6
"""The time limit per key.  If an iterator exceeds it, iterators pause for 20 times the excess."""
_CHUNK = 256
_CHUNK_BYTES = MIB


@define(eq=False)
class StateView:
    """The replicated state at one moment, without later changes, for any thread.

    After a snapshot has been installed, reads raise :exc:`RuntimeError`.
    """

    db: Any
    """A snapshot of LevelDB."""
    files: Files
    gate: threading.Lock
    health: Health

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed`."""
        with self.gate, self.health:
            return read(self.db, DATA + key)

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """See :meth:`uring.store.state.StateStore.iterate`."""
        return iterate_state(self, prefix, start)

    def close(self) -> None:
        """Let LevelDB delete the old values that only this view needs."""
        with self.gate:
            self.db.close()


@define(eq=False)
class Database:
    """An open LevelDB with its value log, which threads may use while a snapshot replaces them."""

    db: Any
    """A ``plyvel.DB``; the library has no types."""
    values: ValueLog
    health: Health
    gate: threading.Lock = field(factory=threading.Lock, init=False)
    """Held by each thread that uses LevelDB, which must not be closed meanwhile."""
    _thread: ThreadPoolExecutor = field(factory=lambda: ThreadPoolExecutor(1), init=False)
    _next_seek: float = field(default=0.0, init=False)

    @property
    def files(self) -> Files:
        return self.values.files

    def get(self, key: bytes) -> bytes | None:
        """Return the value at ``key``, or None.  Raises :exc:`StoreFailed`."""
        with self.gate, self.health:
            return read(self.db, key)

    def read_all(self, keys: list[bytes], for_update: bool) -> list[bytes | None]:
        """Return the values at ascending ``keys``.  The caller must hold the gate.

        Many calls of ``get`` make LevelDB merge its tables, again and again if keys are also
        written.  An iterator avoids this, but can take seconds to skip deleted keys.
        """
        if for_update and len(keys) >= SEEK_KEYS and monotonic() >= self._next_seek:
            self._next_seek = math.inf
            with suppress(TimeoutError):
                return self._thread.submit(self._seek, keys).result(SEEK_SECONDS)
        return [read(self.db, key) for key in keys]

    def _seek(self, keys: list[bytes]) -> list[bytes | None]:
        expected = thread_time() + len(keys) * KEY_SECONDS
        values = list(seek_all(self.db, keys))
        self._next_seek = monotonic() + 20 * (thread_time() - expected)
        return values

    def wait_for_seek(self) -> None:
        """Wait until an abandoned iterator has ended, so that LevelDB can be closed."""
        self._thread.shutdown()
        self._thread = ThreadPoolExecutor(1)  # for the database of a snapshot

    def size(self, start: bytes = b"", stop: bytes = b"\xff") -> int:
        """Return the approximate size of the tables from ``start`` up to ``stop``."""
        with self.gate:
            return int(self.db.approximate_size(start, stop))


def iterate(
    source: Database | StateView, start: bytes, stop: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the items from ``start`` up to, but not including, ``stop``.  Raises StoreFailed.

    The gate is released after every few hundred items, or earlier if they are large.
    """
    bytes_max = _CHUNK_BYTES // 256  # many callers need only the first items
    while True:
        with source.gate, source.health:
            items, is_last = _read_chunk(source, start, stop, bytes_max)
        yield from items
        if is_last:
            return
        start, bytes_max = items[-1][0] + b"\x00", _CHUNK_BYTES


def _read_chunk(
    source: Database | StateView, start: bytes, stop: bytes, bytes_max: int
) -> tuple[list[tuple[bytes, bytes]], bool]:
    """Return some items, and whether no others follow."""
    items: list[tuple[bytes, bytes]] = []
    size = 0
    with source.db.iterator(start=start, stop=stop, verify_checksums=True) as found:
        for key, stored in found:
            value = resolve(source.files, key, stored)
            items.append((key, value))
            size += len(value)
            if len(items) == _CHUNK or size > bytes_max:
                return items, False
    return items, True


def iterate_state(
    source: Database | StateView, prefix: bytes, start: bytes
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the records of the replicated state; see :func:`iterate`."""
    stem = (DATA + prefix).rstrip(b"\xff")  # all keys with the prefix sort before its successor
    items = iterate(source, DATA + max(prefix, start), stem[:-1] + bytes((stem[-1] + 1,)))
    return ((key[len(DATA) :], value) for key, value in items)
