"""A node's metrics, stored as plain numbers so that they are cheap to update."""

from collections import Counter, deque

from attrs import define, field
from msgspec import Struct

from uring.core.engine.histogram import Histogram
from uring.core.engine.timer_activity import TimerActivities

SECONDS = (1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0)
"""Histogram buckets for durations, ranging from a fast disk sync to a request timeout."""
SIZES = (1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048)
"""Histogram buckets for batch sizes."""
RECENT_SECONDS = 60.0


class OtherCluster(Struct, frozen=True):
    """A different cluster whose backups were found in this node's --backup-dir."""

    cluster: str
    """The first eight digits of that cluster's ID."""
    last: str
    """The name of that cluster's newest backup."""
    replaced: bool
    """Whether a restore or a recovery has replaced that cluster with this node's."""


class OtherCopy(Struct, frozen=True):
    """Backups under this node's name that a clone or a snapshot of its disk has written."""

    count: int
    last: str
    """The name of the newest one."""
    directory: str
    prefix: str
    """How their names begin, and those of the node's own backups."""


class BackupRoom(Struct, frozen=True):
    """How many backups a node's --backup-dir can hold, and how many the node is to keep."""

    fits: int
    bytes_each: int
    newest: int
    daily: int
    writers: int
    """The number of members that share the folder's free space."""


class BackupStatus(Struct, frozen=True):
    """The status of a node's periodic backups, as shown in /status and in health reports."""

    interval_seconds: float
    last: str | None = None
    last_taken: float | None = None
    last_bytes: int | None = None
    last_seconds: float = 0.0
    """The duration of the last backup that this process took."""
    problem: str | None = None
    """An error message if the last attempt failed or the last backup is too old, or else None."""
    other_clusters: tuple[OtherCluster, ...] = ()
    other_copy: OtherCopy | None = None
    note_problem: str | None = None
    """Why the node cannot use its list of the backups that it has written, or None."""
    directory: str | None = None
    """The path of --backup-dir, once the node has read it."""
    room: BackupRoom | None = None


NOTHING = (0, 0.0, 0.0)


@define
class Recent:
    """Rolling statistics for the last one to two minutes, plus the all-time maximum."""

    largest: float = 0.0
    _minutes: deque[tuple[int, float, float]] = field(
        factory=lambda: deque((NOTHING, NOTHING), maxlen=2), init=False
    )
    """(count, sum, maximum) for the previous minute and the current minute."""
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
        """Return the (count, mean, maximum) of the recent values, or zeros if there are none."""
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
    """The durations of synced writes to the Raft log."""
    recent_log_writes: Recent = field(factory=Recent)
    batch_entries: Histogram = field(factory=lambda: Histogram(SIZES))
    """The number of entries in each write to the Raft log."""
    commit: Histogram = field(factory=lambda: Histogram(SECONDS))
    """The time from proposing a batch on this node until the batch is applied."""
    apply: Histogram = field(factory=lambda: Histogram(SECONDS))
    """The durations of the storage transactions that apply committed entries."""
    reactor_delay: Histogram = field(factory=lambda: Histogram(SECONDS))
    """How late each periodic tick runs.  Other work in the reactor is delayed by about as much."""
    recent_delays: Recent = field(factory=Recent)
    commands: int = 0
    entries: int = 0
    leader_changes: int = 0
    journal_waits: int = 0
    answers: Counter[int] = field(factory=Counter)
    partition_moves: Counter[tuple[str, str]] = field(factory=Counter)
    """The number of partitions that this node has moved as leader, by (set name, reason)."""
    partition_crashes: Counter[str] = field(factory=Counter)
    unserved_vnodes: int = 0
    """The number of the ring's vnodes whose owner has no live process.  Only the leader and
    gateways set this."""
    timers: TimerActivities = field(factory=TimerActivities)
    messages: int = 0
    certificates: dict[str, float] = field(factory=dict)
    """The expiry time of each certificate file in use, as a Unix timestamp."""
    backups: int = 0
    backup_failures: int = 0
    backup: BackupStatus | None = None
    """The status of periodic backups, or None if this node does not take any."""
