"""What the backup's thread has achieved, and the status that the event loop derives from it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from attrs import Factory, define

from uring.core.recipes.worker_reports import BackupConflict

LONG_PASS_SECONDS = 30.0


class Coverage(NamedTuple):
    """The time before which a vnode's writes are backed up, by the monotonic clock."""

    token: int
    time: float
    is_known: bool = True
    """If False, the time is only when the worker began to wait for a backup."""


class Reading(NamedTuple):
    """The pass whose files the child may be reading."""

    vnode: int
    since: float


class PeerRecord(NamedTuple):
    """The sequence number that a round has read in a peer's progress record."""

    backup: str
    peer: str
    sequence: int | None
    read_at: float


class Status(NamedTuple):
    """The backup of the vnodes that are served now; see :class:`BackupReport`."""

    time: float
    is_known: bool
    id: str
    cause: str
    damage: str
    locked: str
    is_local: bool
    unprunable: str
    sequence: int
    notice: str
    conflict: BackupConflict | None


@define
class Results:
    """Only the backup's thread writes these fields.

    The event loop reads single values, and never iterates over a dictionary that can change.
    """

    last_round: Coverage
    """When the last round that stored its progress began.  It counts if there are no vnodes."""
    id: str = ""
    is_local: bool = False
    unprunable: str = ""
    sequence: int = 0
    notice: str = ""
    conflict: BackupConflict | None = None
    has_tried_opening: bool = False
    """It is set after ``conflict``."""
    peer_record: PeerRecord | None = None
    failure: str = ""
    """Why the last round could not open the backup, or store its progress."""
    reading: Reading | None = None
    coverage: dict[int, Coverage] = Factory(dict)
    failures: dict[int, str] = Factory(dict)
    damage: dict[int, str] = Factory(dict)
    locked: Mapping[str, float] = Factory(dict)
    """Until when each database that has needed the last resort is named.  It is replaced whole."""

    def coverage_of(self, vnode: int, token: int) -> Coverage | None:
        coverage = self.coverage.get(vnode)
        return coverage if coverage is not None and coverage.token == token else None


class StatusView:
    """Only the event loop uses this."""

    def __init__(self, results: Results) -> None:
        self._results = results
        self._arrivals: dict[int, Coverage] = {}

    def note_arrival(self, vnode: int, token: int, now: float) -> None:
        earlier = self._arrivals.get(vnode)
        if earlier is None or earlier.token != token:
            self._arrivals[vnode] = Coverage(token, now, is_known=False)

    def status(self, served: Collection[int], now: float) -> Status:
        results = self._results
        by_vnode = {vnode: self._coverage_of(vnode) for vnode in served}
        oldest_first = sorted(served, key=lambda vnode: by_vnode[vnode].time)
        coverages = [by_vnode[vnode] for vnode in oldest_first] or [results.last_round]
        failure = results.failure or _describe_first(oldest_first, results.failures)
        return Status(
            coverages[0].time,
            all(each.is_known for each in coverages),
            results.id,
            failure or self._delay(now) or self._backlog(by_vnode),
            _describe_first(sorted(served), results.damage),
            ", ".join(sorted(name for name, until in results.locked.items() if now < until)),
            results.is_local,
            results.unprunable,
            results.sequence,
            results.notice,
            results.conflict,
        )

    def _delay(self, now: float) -> str:
        reading = self._results.reading
        if reading is None or now < reading.since + LONG_PASS_SECONDS:
            return ""
        return f"vnode {reading.vnode} has many changes to copy, and the others wait for it"

    def _backlog(self, by_vnode: Mapping[int, Coverage]) -> str:
        """A vnode's backup is already old when it arrives, if its previous owner was down."""
        waiting = sum(it.time < self._arrivals[vnode].time for vnode, it in by_vnode.items())
        return f"it is catching up with newly arrived vnodes ({waiting} left)" if waiting else ""

    def _coverage_of(self, vnode: int) -> Coverage:
        arrival = self._arrivals[vnode]
        return self._results.coverage_of(vnode, arrival.token) or arrival


def _describe_first(vnodes: list[int], texts: Mapping[int, str]) -> str:
    found = [f"vnode {vnode}: {text}" for vnode in vnodes if (text := texts.get(vnode))]
    more = f" ({len(found)} vnodes are affected)" if len(found) > 1 else ""
    return found[0] + more if found else ""
