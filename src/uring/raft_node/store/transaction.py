"""A transaction on the state, which is written together with the applied index or not at all."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Protocol

from attrs import define, field

from uring.raft_node.raft.types import ConfState
from uring.raft_node.store.database import range_of
from uring.raft_node.store.overlay import Item, Overlay
from uring.raft_node.store.value_log import Value

FEW_WRITES = 32
"""So many writes are compared with the range of an iteration faster than an overlay is made."""


class Store(Protocol):
    """The part of :class:`uring.raft_node.store.state.StateStore` that a transaction uses."""

    def get(self, key: bytes) -> bytes | None: ...
    def get_all(self, keys: Sequence[bytes], for_update: bool) -> dict[bytes, bytes | None]: ...
    def iterate_range(self, start: bytes, stop: bytes, with_values: bool) -> Iterator[Item]: ...
    def apply(self, transaction: StateTransaction, index: int, term: int) -> None: ...


@define(eq=False)
class StateTransaction:
    """The changes of a transaction.  Only its own reads see them before :meth:`commit`."""

    _store: Store
    _cached: Mapping[bytes, bytes | None]
    """Records that the store has in memory."""
    installations: int
    """The number of snapshots that the store had installed when this transaction began."""
    writes: dict[bytes, bytes | None] = field(factory=dict, init=False)
    appended: dict[bytes, Value] = field(factory=dict, init=False)
    # The new membership, addresses of the members, and cluster version; None for no change.
    conf_state: ConfState | None = field(default=None, init=False)
    addresses: dict[int, str] | None = field(default=None, init=False)
    cluster_version: int | None = field(default=None, init=False)
    _overlay: Overlay | None = field(default=None, init=False)
    """The writes in the order of their keys; None until an iteration needs them."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed`."""
        if key in self.writes:
            return self.writes[key]
        return self._cached[key] if key in self._cached else self._store.get(key)

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """See :meth:`uring.raft_node.store.state.StateStore.get_all`."""
        # Queries use transactions, too, but write nothing.  A log entry has written its session
        # before it reads the old values of its puts.
        is_update = bool(self.writes)
        found = self._store.get_all(keys, for_update=is_update)
        for key in found.keys() & self.writes.keys():
            found[key] = self.writes[key]  # the own writes take precedence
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
        """Store ``value`` under a new key, which only iterators, views and snapshots will read.

        The key begins with ``c``, and is greater than all earlier ones.  The value does not begin
        with the byte 255 (see :mod:`uring.raft_node.store.value_log`).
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
        """Yield the keys of :meth:`iterate`, without reading their values."""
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
        """Add the changes to the state; they result from the log up to ``applied_index``.

        Raises :exc:`StoreFailed`, :exc:`ValueError` if the index is lower than before, and
        :exc:`RuntimeError` if a snapshot was installed since the transaction began.
        """
        self._store.apply(self, applied_index, applied_term)
