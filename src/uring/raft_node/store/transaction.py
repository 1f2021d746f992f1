"""Transactions on the state.  Their changes are stored atomically with the applied index."""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Protocol

from attrs import define, field

from uring.raft_node.raft.types import ConfState
from uring.raft_node.store.database import range_of
from uring.raft_node.store.overlay import Item, Overlay
from uring.raft_node.store.value_log import Value

FEW_WRITES = 32
"""The maximum number of writes for which an iteration checks them one by one against its key range.
If none is in the range, the iteration avoids building an :class:`Overlay`."""


class Store(Protocol):
    """The part of :class:`uring.raft_node.store.state.StateStore` that a transaction uses."""

    def get(self, key: bytes) -> bytes | None: ...
    def get_all(self, keys: Sequence[bytes], for_update: bool) -> dict[bytes, bytes | None]: ...
    def iterate_range(self, start: bytes, stop: bytes, with_values: bool) -> Iterator[Item]: ...
    def apply(self, transaction: StateTransaction, index: int, term: int) -> None: ...


@define(eq=False)
class StateTransaction:
    """A set of changes to the state.  Until :meth:`commit`, only this transaction sees them."""

    _store: Store
    _cached: Mapping[bytes, bytes | None]
    """The store's record cache, which is read directly to save a call."""
    installations: int
    """The number of snapshots that the store had installed when this transaction began."""
    writes: dict[bytes, bytes | None] = field(factory=dict, init=False)
    appended: dict[bytes, Value] = field(factory=dict, init=False)
    # The new membership, member addresses and cluster version.  None means unchanged.
    conf_state: ConfState | None = field(default=None, init=False)
    addresses: dict[int, str] | None = field(default=None, init=False)
    cluster_version: int | None = field(default=None, init=False)
    _overlay: Overlay | None = field(default=None, init=False)
    """A sorted index of ``writes``, built when an iteration first needs it."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed` on a disk error."""
        if key in self.writes:
            return self.writes[key]
        return self._cached[key] if key in self._cached else self._store.get(key)

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """See :meth:`uring.raft_node.store.state.StateStore.get_all`."""
        # If this transaction has already written something, assume that it reads these keys in
        # order to update them.  The guess works because queries never write, whereas applying a log
        # entry always begins with a write (the record that detects duplicate entries).
        is_update = bool(self.writes)
        found = self._store.get_all(keys, for_update=is_update)
        for key in found.keys() & self.writes.keys():
            found[key] = self.writes[key]  # this transaction's writes take precedence
        return found

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        self.writes[key] = value
        if self._overlay is not None:
            self._overlay.unsorted[key] = value

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""
        self.writes.update(values)
        if self._overlay is not None:
            self._overlay.unsorted.update(values)

    def append(self, key: bytes, value: Value) -> None:
        """Store ``value`` under a new append-only key.

        The key must start with ``c`` and sort after all earlier append-only keys.  It can be read
        by iterators, views and snapshots, but not by :meth:`get`.  The value must not start with
        the byte 255, which marks a pointer into the value log (see
        :mod:`uring.raft_node.store.value_log`).
        """
        self.appended[key] = value

    def delete(self, key: bytes) -> None:
        """Delete ``key`` if it exists."""
        self.writes[key] = None
        if self._overlay is not None:
            self._overlay.unsorted[key] = None

    def iterate(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[Item]:
        """See :meth:`uring.raft_node.store.state.StateStore.iterate`.

        Writes made while iterating do not change what is yielded.
        """
        return self._iterate(*range_of(prefix, start, stop), with_values=True)

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Like :meth:`iterate`, but yield only the keys and do not read the values."""
        return (key for key, _ in self._iterate(*range_of(prefix, start, stop), with_values=False))

    def _iterate(self, start: bytes, stop: bytes, with_values: bool) -> Iterator[Item]:
        if self._overlay is None:
            writes = self.writes
            if len(writes) <= FEW_WRITES and not [key for key in writes if start <= key < stop]:
                return self._store.iterate_range(start, stop, with_values)
            self._overlay = Overlay(dict(self.writes))
        stored = partial(self._store.iterate_range, with_values=with_values)
        return self._overlay.iterate(stored, start, stop)

    def commit(self, applied_index: int, applied_term: int) -> None:
        """Commit the changes as the result of applying the log up to ``applied_index``.

        Raises :exc:`ValueError` if the applied index would decrease, :exc:`RuntimeError` if a
        snapshot was installed since the transaction began, or :exc:`StoreFailed` on a disk error.
        """
        self._store.apply(self, applied_index, applied_term)
