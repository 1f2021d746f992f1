"""The small report that a worker publishes for operators, under its lease.

A report that cannot be written harms nothing, and a missing one means that the worker's figures are
unknown.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from heapq import nsmallest
from typing import Annotated, Literal, Protocol, get_args

from msgspec import Meta
from msgspec.structs import replace

from uring.core.recipes.problems import TEXT_LENGTH
from uring.core.recipes.routers import report_key
from uring.core.recipes.stored_json import HasValue, Stored

REPORT_SECONDS = 10.0
"""The minimum interval between a worker's reports."""
OVERDUE_INTERVALS = 6
OVERDUE_SECONDS_MIN = 60.0
RECENT_SECONDS = 60.0
RATES_SECONDS = 2.5 * REPORT_SECONDS
"""How long a report's rates hold.  A worker with further requests would have replaced it."""
KEYS_SHOWN = 5
KEY_LENGTH = 100
STEP_LENGTH = 30_000
"""Enough for a command with five paths of the greatest length."""
TOO_MANY = "there are more reports than can be read"

Route = Literal["local", "forwarded", "keyless", "rejected", "unavailable", "failed"]
"""Where a request has gone."""
ROUTES: tuple[Route, ...] = get_args(Route)
type NoticeKind = Literal["pattern", "cookies", "blocked", "silent"]
"""The kind "blocked" is about the worker's own event loop, and "silent" about another worker's."""

type _Seconds = Annotated[float, Meta(ge=0, le=1e12)]
type _Rate = Annotated[float, Meta(ge=0, le=1e12)]
type _Count = Annotated[int, Meta(ge=0, le=1 << 53)]
type _Key = Annotated[str, Meta(max_length=KEY_LENGTH)]


def overdue_seconds(interval: float) -> float:
    return max(OVERDUE_INTERVALS * interval, OVERDUE_SECONDS_MIN)


def describe_locking(databases: str) -> str:
    """Continue a sentence that begins with the worker."""
    return (
        f"must lock {databases} for its backup, because the file is opened and closed too often to "
        "be copied otherwise.  Closing it can then leave commits in its -wal file, so renaming, "
        "copying or replacing it can lose them, or corrupt it.  To avoid that, keep a connection "
        "open in the key's lifespan"
    )


class BackupConflict(Stored, frozen=True):
    """Two copies of a worker's disk, or of the backup, between which an operator must choose."""

    text: Annotated[str, Meta(max_length=TEXT_LENGTH)]
    steps: Annotated[tuple[Annotated[str, Meta(max_length=STEP_LENGTH)], ...], Meta(max_length=10)]
    """The ways out.  They have paths of the worker's machine."""


class BackupReport(Stored, frozen=True):
    """The state of the backup of a ring worker's vnodes."""

    interval: _Seconds
    reported_at: _Seconds
    """A Unix time, by the worker's clock."""
    age: _Seconds
    """The age of the oldest vnode's backup at that time.

    A vnode without a known backup counts from when the worker began to serve it.
    """
    is_known: bool
    """Whether each vnode is known to have a complete backup."""
    id: Annotated[str, Meta(max_length=64)] = ""
    """The ID of the backup, unless the worker cannot use it."""
    cause: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """The cause of the backup's delay, if there is one."""
    damage: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """Names a damaged database, and its last good state."""
    locked: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """The databases with WAL that the backup has recently had to lock."""
    is_local: bool = False
    """Whether the backup is on the same file system as the worker's files."""
    bucket: Annotated[str, Meta(max_length=1024)] = ""
    """The backup's URL.  A folder has none, because each machine can mount it elsewhere."""
    unprunable: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """Why the worker cannot delete earlier states from its bucket."""
    sequence: _Count = 0
    """The number of its last progress record that the backup has confirmed."""
    notice: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """Why it cannot rule out a copy of its disk.  This continues a sentence about the worker."""
    conflict: BackupConflict | None = None
    reads_patches: bool = False
    """Always written as true.  Beside a worker that lacks it, those of 0.20.0 write no patches."""
    remembered_id: Annotated[str, Meta(max_length=64)] | None = None
    """The ID of the backup that the worker has last opened at its ``backup=``, if any."""

    def age_at(self, now: float) -> float:
        """Return the age at a Unix time.  It keeps rising if the worker's reports stop."""
        return self.age + max(0.0, now - self.reported_at)

    def is_failing(self, now: float) -> bool:
        if self.conflict is not None:
            return True
        if self.cause and not (self.is_known or self.id):
            return True  # otherwise, each restart would begin another period of grace
        return self.age_at(now) > overdue_seconds(self.interval)


class RollbackOutcome(Stored, frozen=True):
    """The end of the rollback with this token, on its worker.  Paths are percent-encoded."""

    vnode: _Count
    token: _Count
    refusal: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """Why it cannot begin, if waiting will not help.  Otherwise, the files are swapped."""
    folder: Annotated[str, Meta(max_length=64)] = ""
    """The folder in ``.replaced`` that has the previous files, if there were any."""
    count: _Count = 0
    files: tuple[str, ...] = ()
    """The first of the ``count`` files in that folder."""


class RollbackReport(Stored, frozen=True):
    """Lets ``uring ring rollback`` select files as this worker does, and show the result."""

    exclude: tuple[str, ...] = ()
    independent: tuple[str, ...] = ()
    outcomes: tuple[RollbackOutcome, ...] = ()


class Notice(Stored, frozen=True):
    """A probable mistake in a router's setup.  It never contains a key, a path or a cookie."""

    kind: Annotated[str, Meta(max_length=32)]
    """A :data:`NoticeKind`, or a kind of a later release."""
    text: Annotated[str, Meta(max_length=TEXT_LENGTH)]
    """Continues a sentence that begins with the worker, and then says what to change."""


class RoutingReport(Stored, frozen=True):
    """The requests that a router's worker has received from its server.

    An idle worker writes nothing, so readers let the recent figures expire, with :meth:`at`.
    """

    reported_at: _Seconds
    """When the figures last changed, as a Unix time by the worker's clock."""
    requests: dict[str, _Count] = {}
    """The count since the worker's start, for each :data:`Route` that has occurred."""
    rates: dict[str, _Rate] = {}
    """The same per second, over the last REPORT_SECONDS."""
    interrupted: _Count = 0
    lost_sessions: _Count = 0
    """The sessions that have started again in this worker, because their process was gone."""
    stall: _Seconds = 0
    """The event loop's longest stall in the last RECENT_SECONDS."""
    busiest: Annotated[tuple[tuple[_Key, _Count], ...], Meta(max_length=KEYS_SHOWN)] = ()
    """Its own keys, and their requests in that time.  A ``SessionRouter`` has none."""
    slowest: Annotated[tuple[tuple[_Key, _Seconds], ...], Meta(max_length=KEYS_SHOWN)] = ()
    """Keys and their longest wait for the beginning of a response."""
    notices: Annotated[tuple[Notice, ...], Meta(max_length=10)] = ()
    has_had_key: bool = False
    """Tells the other workers that the router's pattern can match."""

    def at(self, now: float) -> RoutingReport:
        """Return the report without the figures that have expired at a Unix time."""
        age = now - self.reported_at
        if age > RECENT_SECONDS:
            return replace(self, rates={}, stall=0, busiest=(), slowest=())
        return replace(self, rates={}) if age > RATES_SECONDS else self


class WorkerReport(Stored, frozen=True):
    backup: BackupReport | None = None
    routing: RoutingReport | None = None
    lacks_backup: bool = False
    """Whether the worker has a ``FolderStorage`` without ``backup=``, in a ring with ``hold``."""
    rollbacks: RollbackReport | None = None
    """Every worker with a ``backup`` reports this too."""


class StoredKey(HasValue, Protocol):
    """A key as either a node or a client has read it."""

    @property
    def key(self) -> str | bytes: ...

    @property
    def lease(self) -> int | None: ...


def decode_reports(prefix: str, items: Iterable[StoredKey]) -> dict[int, WorkerReport]:
    """Return the reports by their leases.  Other keys, and invalid values, are left out."""
    reports = {}
    for item in items:
        if item.lease:
            key = report_key(prefix, item.lease)
            if item.key in (key, key.encode()) and (report := WorkerReport.of(item)) is not None:
                reports[item.lease] = report
    return reports


def top_keys[N: (int, float)](
    figures: Mapping[str, N], count: int = KEYS_SHOWN
) -> list[tuple[str, N]]:
    """Return the keys with the highest figures.  Ties are in alphabetical order."""
    return nsmallest(count, figures.items(), key=lambda each: (-each[1], each[0]))


def busiest_keys(requests: Iterable[tuple[str, int]]) -> list[tuple[str, int]]:
    """Rank keys by the sum of their requests, over several periods or workers."""
    sums = Counter[str]()
    for key, count in requests:
        sums[key] += count
    return top_keys(sums)


def slowest_keys(waits: Iterable[tuple[str, float]]) -> list[tuple[str, float]]:
    """Rank keys by their longest wait, over several periods or workers."""
    longest: dict[str, float] = {}
    for key, seconds in waits:
        longest[key] = max(seconds, longest.get(key, 0.0))
    return top_keys(longest)
