"""The interface of the durable log, and the sizes of entries."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from uring.raft_node.raft.settings import NO_LIMIT
from uring.raft_node.raft.types import ConfState, Entry, HardState, Snapshot


class Compacted(Exception):
    """The index is before the first entry of the log: a snapshot is needed."""


class Unavailable(Exception):
    """The index is after the last entry of the log."""


class SnapshotTemporarilyUnavailable(Exception):
    """A snapshot is being created; try again later."""


class Storage(Protocol):
    """The durable part of the log."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the state that was saved last; both parts are empty on a new node."""

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return entries ``low <= index < high`` up to ``max_bytes``, but at least one.

        Raises :exc:`Compacted` or :exc:`Unavailable`.
        """

    def term(self, index: int) -> int:
        """Return the term at ``index``, which can be ``first_index() - 1``."""

    def first_index(self) -> int:
        """Return the index of the first entry (1 for an empty log)."""

    def last_index(self) -> int:
        """Return the index of the last entry, or ``first_index() - 1`` if there is none."""

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot.  Raises :exc:`SnapshotTemporarilyUnavailable`."""


_VARINT = tuple((bits + 6) // 7 or 1 for bits in range(65))
"""The size of a protobuf varint by the number of bits."""

_HEAD_MAX = 35
"""The maximum size of an entry without its data."""


def entry_size(entry: Entry) -> int:
    """Return the size of an entry for limits: that of its protobuf encoding in etcd."""
    size = 4 + _VARINT[entry.term.bit_length()] + _VARINT[entry.index.bit_length()]
    length = len(entry.data)
    return size + 1 + _VARINT[length.bit_length()] + length if length else size


def data_size(entries: Sequence[Entry]) -> int:
    """Return the size of the data in ``entries``."""
    size = 0
    for entry in entries:
        size += len(entry.data)
    return size


def entries_size(entries: Sequence[Entry]) -> int:
    """Return the size of ``entries`` for limits."""
    return sum(map(entry_size, entries))


def limit_size(entries: list[Entry], max_bytes: int) -> list[Entry]:
    """Return the longest prefix of at most ``max_bytes``, but at least one entry."""
    if len(entries) <= 1 or max_bytes >= NO_LIMIT:
        return entries
    # Usually all entries are far below the limit, so that no exact size is needed.
    if data_size(entries) + _HEAD_MAX * len(entries) <= max_bytes:
        return entries
    total = 0
    for position, entry in enumerate(entries):
        total += entry_size(entry)
        if total > max_bytes and position:
            return entries[:position]
    return entries
