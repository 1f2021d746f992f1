"""Estimates the size of a snapshot, and how long its transfer will take.  It reads no records."""

from msgspec import Struct

from uring.core.keyspace.history import SNAPSHOT_BYTES
from uring.raft_node.store.database import Database
from uring.raft_node.store.records import APPENDED, APPENDED_END, SNAPSHOT_END, SNAPSHOT_START

MEASURING_SECONDS = 1.0
"""A transfer's speed is unknown until it has run for this long."""
STALLED_SECONDS = 5.0
"""The time left is unknown once the follower has been silent for this long."""


class SnapshotProgress(Struct, frozen=True):
    sent_bytes: int
    total_bytes: int
    """An estimate, which approaches the true size as the transfer proceeds."""
    seconds_left: float | None


def snapshot_bytes(database: Database, position: bytes = b"") -> int:
    """Estimate the size of a snapshot from ``position`` on, by the size of LevelDB's tables."""
    start = max(position, SNAPSHOT_START)
    size = database.size(max(start, APPENDED_END), SNAPSHOT_END)
    if start < APPENDED:
        size += database.size(start, APPENDED)
    if start < APPENDED_END:
        history = database.size(max(start, APPENDED), APPENDED_END)
        size += min(SNAPSHOT_BYTES, history + sum(file.size for file in database.files))
    return size


class TransferMeter:
    def __init__(self, now: float) -> None:
        self.acknowledged_at = now
        """When the follower last requested a chunk."""
        self._began = now
        self._sent_bytes = 0
        self._reached = b"", 0

    def acknowledged(self, position: bytes, offset: int, size: int, now: float) -> None:
        """Note that the follower asks for the data at ``position``, after ``size`` more bytes."""
        self.acknowledged_at = now
        if not (position or offset):  # it has restarted, and needs everything again
            self._began, self._sent_bytes, self._reached = now, 0, (b"", 0)
        elif (position, offset) > self._reached:
            self._sent_bytes += size
            self._reached = position, offset

    def progress(self, database: Database, now: float) -> SnapshotProgress:
        sent, left = self._sent_bytes, snapshot_bytes(database, self._reached[0])
        seconds = now - self._began
        # The estimate lacks the memtable, so it can be used up before the end.
        is_known = sent and left and seconds >= MEASURING_SECONDS
        is_stalled = now - self.acknowledged_at >= STALLED_SECONDS
        seconds_left = round(seconds * left / sent, 1) if is_known and not is_stalled else None
        return SnapshotProgress(sent, sent + left, seconds_left)
