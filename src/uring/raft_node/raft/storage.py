"""The interface through which the Raft core reads the durable log, and entry size helpers."""

from collections.abc import Sequence
from typing import Protocol

from uring.raft_node.raft.settings import NO_LIMIT
from uring.raft_node.raft.types import ConfState, Entry, HardState, Snapshot


class Compacted(Exception):
    """The requested entry has been compacted away, so only a snapshot covers it."""


class Unavailable(Exception):
    """The requested index is past the end of the log."""


class SnapshotTemporarilyUnavailable(Exception):
    """A snapshot is being created; try again later."""


class Storage(Protocol):
    """Read access to the part of the Raft log that has been written to disk."""

    def initial_state(self) -> tuple[HardState, ConfState]:
        """Return the saved hard state and configuration.  Both are empty on a new node."""

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        """Return the entries with ``low <= index < high``, limited to ``max_bytes`` in total.

        The first entry is returned even if it exceeds the limit.  Raises :exc:`Compacted` if the
        range starts before the log, and :exc:`Unavailable` if it extends past the end.
        """

    def term(self, index: int) -> int:
        """Return the term at ``index``, which can be as low as ``first_index() - 1``."""

    def first_index(self) -> int:
        """Return the index of the first entry (1 for an empty log)."""

    def last_index(self) -> int:
        """Return the index of the last entry, or ``first_index() - 1`` if there is none."""

    def snapshot(self) -> Snapshot:
        """Return the newest snapshot.

        Raises :exc:`SnapshotTemporarilyUnavailable` if it is not ready yet.
        """


_VARINT = tuple((bits + 6) // 7 or 1 for bits in range(65))
"""The size in bytes of a protobuf varint, indexed by the integer's bit length."""

_HEAD_MAX = 35
"""The maximum overhead in bytes that :func:`entry_size` adds to an entry's data."""


def entry_size(entry: Entry) -> int:
    """Return the size of ``entry`` in bytes, as counted against size limits.

    This is the size that the entry would have in etcd's protobuf encoding.
    """
    size = 4 + _VARINT[entry.term.bit_length()] + _VARINT[entry.index.bit_length()]
    length = len(entry.data)
    return size + 1 + _VARINT[length.bit_length()] + length if length else size


def data_size(entries: Sequence[Entry]) -> int:
    """Return the total length of the entries' data, without any encoding overhead."""
    size = 0
    for entry in entries:
        size += len(entry.data)
    return size


def entries_size(entries: Sequence[Entry]) -> int:
    """Return the total size of ``entries`` in bytes, as counted against size limits."""
    return sum(map(entry_size, entries))


def limit_size(entries: list[Entry], max_bytes: int) -> list[Entry]:
    """Return the longest prefix of ``entries`` that fits in ``max_bytes``.

    The first entry is included even if it exceeds the limit.
    """
    if len(entries) <= 1 or max_bytes >= NO_LIMIT:
        return entries
    # Fast path: if even an upper bound on the size fits, skip computing exact sizes.
    if data_size(entries) + _HEAD_MAX * len(entries) <= max_bytes:
        return entries
    total = 0
    for position, entry in enumerate(entries):
        total += entry_size(entry)
        if total > max_bytes and position:
            return entries[:position]
    return entries
