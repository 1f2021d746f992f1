"""A transaction on the state, which is written together with the applied index or not at all."""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Any

from attrs import define, field

from uring.raft.types import ConfState


@define(eq=False)
class StateTransaction:
    """The changes of a transaction.  Only its own reads see them before :meth:`commit`."""

    _store: Any
    """The :class:`uring.store.state.StateStore`."""
    generation: int
    writes: dict[bytes, bytes | None] = field(factory=dict, init=False)
    appended: dict[bytes, bytes] = field(factory=dict, init=False)
    # The new membership, addresses of the members, and cluster version; None for no change.
    conf_state: ConfState | None = field(default=None, init=False)
    addresses: dict[int, str] | None = field(default=None, init=False)
    level: int | None = field(default=None, init=False)

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None.  Raises :exc:`StoreFailed`."""
        return self.writes[key] if key in self.writes else self._store.get(key)

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values under ``keys``, or None where there is none.  Raises StoreFailed."""
        found = self._store.get_all(keys, for_update=bool(self.writes))
        for key in found.keys() & self.writes.keys():
            found[key] = self.writes[key]
        return found

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        self.writes[key] = value

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""
        self.writes.update(values)

    def append(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under a new key, which only iterators, views and snapshots will read.

        The key begins with ``c``, and is greater than all earlier ones.  The value does not begin
        with the byte 255 (see :mod:`uring.store.value_log`).
        """
        self.appended[key] = value

    def delete(self, key: bytes) -> None:
        """Delete ``key`` if it exists."""
        self.writes[key] = None

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys with ``prefix`` and their values, from ``start`` on, in ascending order.

        Writes made while iterating do not change what is yielded.
        """
        # The writes are sorted only here, because commands that iterate are rare.
        own = {
            key: value
            for key, value in sorted(self.writes.items(), key=itemgetter(0))
            if key.startswith(prefix) and key >= start
        }
        stored = (item for item in self._store.iterate(prefix, start) if item[0] not in own)
        merged = heapq.merge(own.items(), stored, key=itemgetter(0))
        return ((key, value) for key, value in merged if value is not None)

    def commit(self, applied_index: int, applied_term: int) -> None:
        """Add the changes to the state; they result from the log up to ``applied_index``.

        Raises :exc:`StoreFailed`, :exc:`ValueError` if the index is lower than before, and
        :exc:`RuntimeError` if a snapshot was installed since the transaction began.
        """
        self._store.apply(self, applied_index, applied_term)
