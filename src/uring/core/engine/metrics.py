"""Metrics of a node: plain numbers that cost little to update."""

from __future__ import annotations

from collections import Counter, deque

from attrs import define, field
from msgspec import Struct

from uring.core.engine.histogram import Histogram
from uring.core.engine.timer_activity import TimerActivities

SECONDS = (1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0)
"""Bounds of durations, from the sync of a fast disk to the time-out of a request."""
SIZES = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048)
"""Bounds of batch sizes."""
RECENT_SECONDS = 60.0


class OtherCluster(Struct, frozen=True):
    """Another cluster that has backups in a node's --backup-dir."""

    cluster: str
    """The first eight digits of its ID."""
    last: str
    """The name of its newest backup."""
    replaced: bool
    """Whether the node's cluster was restored or recovered after that backup."""


class BackupStatus(Struct, frozen=True):
    """The state of a node's periodic backups, as /status and health reports show it."""

    interval_seconds: float
    last: str | None = None
    last_taken: float | None = None
    last_bytes: int | None = None
    last_seconds: float = 0.0
    """The duration of the last backup of this process."""
    problem: str | None = None
    """Why the last attempt failed, or else that the last backup is too old."""
    other_clusters: tuple[OtherCluster, ...] = ()


NOTHING = (0, 0.0, 0.0)


@define
class Recent:
    """The values of the last one to two minutes, and the largest one ever."""

    largest: float = 0.0
    _minutes: deque[tuple[int, float, float]] = field(
        factory=lambda: deque((NOTHING, NOTHING), maxlen=2), init=False
    )
    """The number of values, their sum and the largest one, per minute."""
    _began: float = field(default=0.0, init=False)

    def observe(self, value: float, now: float) -> None:
        """Record ``value`` at ``now`` (in seconds)."""
        if now - self._began >= RECENT_SECONDS:
            self._rotate(now)
        count, total, largest = self._minutes[-1]
        self._minutes[-1] = count + 1, total + value, max(largest, value)
        if value > self.largest:
            self.largest = value

    def summary(self, now: float) -> tuple[int, float, float]:
        """Return the number of values, their mean and the largest one; all 0 without values."""
        self._rotate(now)
        counts, totals, largest = zip(*self._minutes, strict=True)
        return sum(counts), sum(totals) / max(1, sum(counts)), max(largest)

    def _rotate(self, now: float) -> None:
        if now - self._began >= RECENT_SECONDS:
            if now - self._began >= 2 * RECENT_SECONDS:
                self._minutes.append(NOTHING)
            self._minutes.append(NOTHING)
            self._began = now


@define
class Measures:
    log_write: Histogram = field(factory=lambda: Histogram(SECONDS))
    """Durations of synced writes of the log."""
    recent_log_writes: Recent = field(factory=Recent)
    batch_entries: Histogram = field(factory=lambda: Histogram(SIZES))
    """Entries per write of the log."""
    commit: Histogram = field(factory=lambda: Histogram(SECONDS))
    """Times from the proposal of a batch of this node's clients until it is applied."""
    apply: Histogram = field(factory=lambda: Histogram(SECONDS))
    """Durations of transactions that apply committed entries."""
    reactor_delay: Histogram = field(factory=lambda: Histogram(SECONDS))
    """Delays of the tick, and so of everything else in the reactor thread."""
    recent_delays: Recent = field(factory=Recent)
    commands: int = 0
    entries: int = 0
    leader_changes: int = 0
    journal_waits: int = 0
    answers: Counter[int] = field(factory=Counter)
    partitions: dict[str, tuple[int, int, int]] = field(factory=dict)
    """For each name, the numbers of partitions, of workers, and of unserved partitions.

    Only the leader knows them.
    """
    partition_details: dict[str, dict[str, float]] = field(factory=dict)
    """For each name, the values of further metrics by their names; only on the leader."""
    partition_moves: Counter[tuple[str, str]] = field(factory=Counter)
    """The partitions that this node has moved as the leader, by name and reason."""
    partition_crashes: Counter[str] = field(factory=Counter)
    unserved_vnodes: int = 0
    """Vnodes of the ring whose owner has ended; only on the leader."""
    timers: TimerActivities = field(factory=TimerActivities)
    messages: int = 0
    certificates: dict[str, float] = field(factory=dict)
    """When the files of certificates that are in use expire, in seconds since 1970."""
    backups: int = 0
    backup_failures: int = 0
    backup: BackupStatus | None = None
    """None if the node makes no periodic backups."""
