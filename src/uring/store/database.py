"""The open database of a data directory, and views of the replicated state in it."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from typing import Any

from attrs import define, field

from uring.store.failures import Health
from uring.store.leveldb import MIB, read
from uring.store.records import DATA
from uring.store.value_log import Files, ValueLog, resolve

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

    @property
    def files(self) -> Files:
        return self.values.files

    def get(self, key: bytes) -> bytes | None:
        """Return the value at ``key``, or None.  Raises :exc:`StoreFailed`."""
        with self.gate, self.health:
            return read(self.db, key)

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
    items = iterate(source, DATA + max(prefix, start), _after(DATA + prefix))
    return ((key[len(DATA) :], value) for key, value in items)


def _after(prefix: bytes) -> bytes:
    """Return the first key after all that begin with ``prefix``, which begins with DATA."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,))
