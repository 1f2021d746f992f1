"""Point-in-time views of the replicated state, for reading from other threads."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from operator import itemgetter

from attrs import define, field

from uring.raft_node.store.database import Database, Source, iterate_state, range_of
from uring.raft_node.store.leveldb import read
from uring.raft_node.store.records import DATA


@define(eq=False)
class StateView:
    """A read-only, point-in-time view of the replicated state, usable from any thread.

    The first read blocks until all changes up to that point have been written to LevelDB.  Reads
    raise :exc:`StoreFailed` on a disk error, and :exc:`RuntimeError` once a Raft snapshot has
    replaced the state.
    """

    _database: Database
    _write_pending: Callable[[], None]
    """A function that writes to LevelDB the changes that were pending when the view was created.
    Whichever thread writes those changes then calls :meth:`hold`."""
    is_wanted: Callable[[], bool] = field(default=lambda: True, init=False)
    """Once this returns False, reads raise :exc:`RuntimeError`.  That ends a long iteration."""
    _source: Source | None = field(default=None, init=False)
    _release: Callable[[], object] = field(default=lambda: None, init=False)
    _is_closed: bool = field(default=False, init=False)
    _in_use: threading.Lock = field(factory=threading.Lock, init=False)
    """The lock that keeps :meth:`close` from releasing the LevelDB snapshot during a read."""

    def hold(self) -> None:
        """Take this view's LevelDB snapshot.  The caller must hold ``Database.gate``."""
        if not self._is_closed:
            self._source, self._release = self._database.snapshot(self)
        # Drop the reference to the pending changes, so that their memory can be freed.
        self._write_pending = lambda: None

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
        """Like :meth:`iterate`, but yield only the keys and do not read the values."""
        items = iterate_state(self._reading, *range_of(prefix, start, stop), with_values=False)
        return map(itemgetter(0), items)

    @contextmanager
    def _reading(self) -> Iterator[Source]:
        if not self.is_wanted():
            raise RuntimeError("its reader has left")
        if self._source is None:
            self._write_pending()
        with self._in_use, self._database.view_gate, self._database.health:
            if self._source is None:
                raise RuntimeError("the view was closed, or a snapshot has replaced its state")
            yield self._source

    def close(self) -> None:
        """Release the LevelDB snapshot, so that LevelDB can discard old values kept for it."""
        with self._in_use, self._database.gate:
            self._source = None
            self._is_closed = True
            self._release()
