"""Records which clusters a restore or a recovery has replaced.

The record is part of the state, so it reaches new members in snapshots.  No log entry changes it,
and earlier releases carry it along unread.
"""

import zlib

import msgspec
from msgspec import Struct

from uring.core.keyspace.state import Readable, Transaction

_KEY = b"e"
_MARK_BYTES = 4


class Succession(Struct, frozen=True, omit_defaults=True):
    clusters: frozenset[str] = frozenset()
    """The IDs of the replaced clusters and of their own predecessors, in hexadecimal."""
    at: float = 0.0
    """When they were replaced, as a Unix timestamp."""
    revision: int = 0
    """The highest revision among those that an earlier release has created.  It is the only trace
    of the clusters that they had replaced in turn."""

    def __or__(self, other: Succession) -> Succession:
        return Succession(
            self.clusters | other.clusters,
            max(self.at, other.at),
            max(self.revision, other.revision),
        )

    def including(self, cluster: str, revision: int) -> Succession:
        """Return what replacing ``cluster``, whose record this is, amounts to."""
        return self | Succession(frozenset((cluster,)), 0.0, 0 if has_record(cluster) else revision)


def marked(random_id: bytes) -> bytes:
    """Return a cluster ID which shows that the cluster's record is complete, even if it is empty.

    A cluster that is founded from its log cannot store a record without a new kind of entry.  And
    a restore by an earlier release keeps the backup's record, but chooses an unmarked ID.
    """
    head = random_id[:-_MARK_BYTES]
    return head + zlib.crc32(head, 1).to_bytes(_MARK_BYTES)


def has_record(cluster: str) -> bool:
    """Return whether the hexadecimal ID comes from :func:`marked`."""
    try:
        return marked(bytes.fromhex(cluster)).hex() == cluster
    except ValueError:
        return False


def load(state: Readable) -> Succession:
    record = state.get(_KEY)
    return Succession() if record is None else msgspec.msgpack.decode(record, type=Succession)


def extend(transaction: Transaction, more: Succession) -> None:
    record = load(transaction) | more
    transaction.put(_KEY, msgspec.msgpack.encode(record, order="deterministic"))
