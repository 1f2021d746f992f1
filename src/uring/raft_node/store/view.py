"""Views of the replicated state at one moment, for threads."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from attrs import define, field

from uring.raft_node.store.database import Database, Source, iterate_state, range_of
from uring.raft_node.store.leveldb import read
from uring.raft_node.store.records import DATA


@define(eq=False)
class StateView:
    """The replicated state at one moment, without later changes, for any thread.

    The first read waits until LevelDB has all changes up to that moment.  All reads raise
    :exc:`StoreFailed`, and :exc:`RuntimeError` after a snapshot has been installed.
    """

    _database: Database
    _write_pending: Callable[[], None]
    """Writes the changes that LevelDB lacks, which leads to a call of :meth:`hold`."""
    _source: Source | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)
    _in_use: threading.Lock = field(factory=threading.Lock, init=False)
    """Held by each read, because LevelDB's snapshot must not be released meanwhile."""

    def hold(self) -> None:
        """Keep the present content of LevelDB.  The caller must hold the gate of the database."""
        if not self._is_closed:
            self._source = self._database.snapshot()
        self._write_pending = lambda: None  # releases the memory of the changes

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""
        with self._reading() as source:
            return read(source.db, DATA + key)

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """See :meth:`uring.raft_node.store.state.StateStore.iterate`."""
        return iterate_state(self._reading, *range_of(prefix, start, stop))

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Yield the keys of :meth:`iterate`, without reading their values."""
        items = iterate_state(self._reading, *range_of(prefix, start, stop), with_values=False)
        return (key for key, _ in items)

    @contextmanager
    def _reading(self) -> Iterator[Source]:
        if self._source is None:
            self._write_pending()
        with self._in_use, self._database.view_gate, self._database.health:
            if self._source is None:
                raise RuntimeError("the view was closed, or a snapshot has replaced its state")
            yield self._source

    def close(self) -> None:
        """Let LevelDB delete the old values that only this view needs."""
        with self._in_use, self._database.gate:
            source = self._source
            self._source = None
            self._is_closed = True
            if source is not None:
                source.db.close()
