"""Partitions of work, the workers that share them, and the keys in which both are stored.

:mod:`uring.core.recipes.partitions` describes the keys.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from math import gcd
from typing import Annotated, TypeAlias, TypeVar

import msgspec
from attrs import define, field
from msgspec import Meta, Struct
from msgspec.json import Decoder

from uring.core.keyspace.commands import Put, Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT, SYSTEM, KeyValue
from uring.core.recipes import partitions
from uring.core.recipes.partitions import COUNT_MAX, Keys

PREFIX = CLIENT + partitions.PREFIX.encode()
_ID = re.compile(rb"[1-9]\d*")
_OWNER = re.compile(rb"([1-9]\d*)/(0|[1-9]\d*)")
T = TypeVar("T")
Load: TypeAlias = Annotated[float, Meta(ge=0, le=1e300)]
"""Load per second, in any unit.  The sum of all loads must not overflow."""
Number: TypeAlias = Annotated[int, Meta(ge=0, lt=COUNT_MAX)]
Ranges: TypeAlias = list[tuple[Number, Number]]
"""Partitions, as the first and the last number of each range."""


class WorkerRecord(Struct, frozen=True):
    """The value of a key ``workers/ID``."""

    name: str = ""
    weight: int = 1
    """A worker with the weight 0 gets no partitions, and hands over those that it has."""
    zone: str = ""
    value: str = ""
    drained: int = 0
    """The former weight of a worker that has the weight 0 because it was drained."""
    balance: str = "count"
    """With "load", the worker reports the loads of its partitions."""
    host: str = ""
    """Empty for workers of older releases, which also lack the remaining fields."""
    pid: int = 0
    started_at: int = 0
    """The wall-clock time when the process started."""
    command: str = ""
    """A hash of the command line, which itself may contain secrets."""
    replaces: int = 0
    """The previous ID of a worker that has joined again, for example after an outage."""


class Report(Struct, frozen=True):
    """The value of a key ``reports/ID``.  Workers of older releases have none."""

    seen: int = 0
    """The token of the newest partition that the worker has received."""
    failing: tuple[int, ...] = ()
    """The partitions whose work fails again and again."""
    loads: dict[int, Load] = {}
    """The smoothed load of each partition that the worker has measured."""


class Stopped(Struct, frozen=True):
    """The value of a key ``stopped/NAME``."""

    worker: int


class Paused(Struct, frozen=True):
    """The value of the key ``paused``."""

    count: Annotated[int, Meta(ge=1)]
    """The number of partitions when this was stored."""
    ranges: Ranges


class Ownership(Struct, frozen=True, omit_defaults=True, gc=False):
    """The value of a key ``owners/ID/NUMBER``."""

    count: int
    """The number of partitions when this one was assigned."""
    next: str | None = None
    """The name of the worker that gets the partition when the owner has stopped its work."""
    told_at: int = 0
    """The wall-clock time when the owner was told to stop its work, for people only."""
    released: bool = False
    """Whether the owner has stopped its work."""
    failed: bool = False
    """Whether the owner has given the partition up, because the work failed repeatedly."""
    failed_on: int = 0
    """The earlier owner that has given the partition up; the present one must keep it."""
    failed_at: int = 0
    """The wall-clock time when the present owner got it from there."""
    assigned_at: int = 0
    """The wall-clock time when the owner got the partition."""
    assigned_ms: int = 0
    """The milliseconds of that time; older releases accept only whole seconds there."""
    load: Load | None = None
    """The load that the previous owner has measured."""

    def age(self, now: float) -> float:
        """Return for how long the owner has had the partition."""
        return elapsed(self.assigned_at + self.assigned_ms / 1000, now)


class Owned(Struct, frozen=True, gc=False):
    """A partition and its owner."""

    number: int
    worker: int
    ownership: Ownership
    token: int
    revision: int
    """The mod revision of the key."""


_OWNERSHIP = Decoder(Ownership)
_WORKER = Decoder(WorkerRecord)
_STOPPED = Decoder(Stopped)
_REPORT = Decoder(Report)
_COUNT = Decoder(int)
_PAUSED = Decoder(Paused)


@define(eq=False)
class Partitions:
    """All keys of one name, as they were read at one revision."""

    name: str
    count: int = 0
    revision: int = 0
    """The revision of the last assignment; 0 if there are no partitions with this name."""
    workers: dict[int, WorkerRecord] = field(factory=dict)
    """The running workers in the order in which they joined."""
    worker_keys: dict[int, KeyValue] = field(factory=dict)
    reports: dict[int, Report] = field(factory=dict)
    owned: list[Owned] = field(factory=list)
    stopped: dict[int, str] = field(factory=dict)
    """The names of the stopped workers that should return."""
    paused: set[int] = field(factory=set)
    paused_revision: int = 0
    """The mod revision of the key ``paused``; 0 if there is none."""
    notes: dict[str, KeyValue] = field(factory=dict)
    """The keys below ``keeper/``."""

    @property
    def keys(self) -> Keys:
        return Keys(self.name)

    def owner_key(self, worker: int, number: int) -> bytes:
        return stored(self.keys.owner(worker, number))

    def note(self, name: str, decoder: Decoder[T]) -> T | None:
        """Return a note of the keeper; None if it is missing or invalid."""
        return _decode(self.notes[name].value, decoder) if name in self.notes else None

    def note_revision(self, name: str) -> int:
        return self.notes[name].mod_revision if name in self.notes else 0

    def put_note(self, name: str, value: object) -> Put:
        return Put(stored(self.keys.notes + name), msgspec.json.encode(value))

    @property
    def is_by_load(self) -> bool:
        """Whether the partitions are balanced by load, because any worker asks for that."""
        return any(each.balance == "load" for each in self.workers.values())

    def has_rejoined(self, worker: int) -> bool:
        """Return whether the process of a former worker is running with a new ID."""
        return any(each.replaces == worker for each in self.workers.values())

    def worker_name(self, worker: int) -> str | None:
        """Return the name of a running worker, or of one that should return; None for others."""
        found = self.workers.get(worker)
        return self.stopped.get(worker) if found is None else found.name or str(worker)

    def candidates(self) -> dict[str, int]:
        """Return the workers that want partitions, by name; of the same name, only the newest."""
        return {it.name or str(id_): id_ for id_, it in self.workers.items() if it.weight > 0}

    def is_served(self, owned: Owned) -> bool:
        """Tell whether the owner of a partition may still work on it.

        A key that is older than its worker was copied from a cluster where another one had this ID.
        """
        joined = self.worker_keys.get(owned.worker)
        is_running = joined is not None and joined.create_revision < owned.token
        return is_running and not owned.ownership.released

    def parts(self, owned: Owned) -> range:
        """Return the partitions that share keys with one that may have been counted differently."""
        step = gcd(self.count, owned.ownership.count)
        return range(owned.number % step, self.count, step)

    def conflicts(self) -> set[Owned]:
        """Return the owners that the keeper cannot have assigned: others have changed the keys.

        They share a partition, or the number of partitions is no multiple of the former one.
        """
        owners = Counter(part for each in self.owned for part in self.parts(each))
        shared = {part for part, count in owners.items() if count > 1}
        return {
            each
            for each in self.owned
            if self.count % each.ownership.count
            or (shared and not shared.isdisjoint(self.parts(each)))
        }

    def count_unserved(self) -> int:
        """Return how many partitions nobody works on."""
        return self.count - len({part for each in self.served().values() for part in each})

    def served(self) -> dict[int, list[int]]:
        """Return the partitions of each running worker."""
        found: dict[int, list[int]] = {worker: [] for worker in self.workers}
        for each in filter(self.is_served, self.owned):
            found[each.worker] += self.parts(each)
        return found


def stored(key: str) -> bytes:
    """Return the name under which a key of :class:`Keys` is stored."""
    return CLIENT + key.encode()


def partitions_range(name: str) -> Range:
    """Return the query of all keys of the partitions ``name``."""
    prefix = stored(Keys(name).prefix)
    return Range(prefix, after(prefix))


def name_of(key: bytes) -> str:
    """Return the name of the partitions that a key belongs to."""
    return key[len(PREFIX) :].partition(b"/")[0].decode(errors="replace")


def is_report(key: bytes) -> bool:
    """Tell whether a key is a worker's report, which changes no owner immediately."""
    return partitions.kind_of(key[1:]) == "report"


def elapsed(since: float, now: float) -> float:
    """Return the seconds between two wall-clock times.

    If the clock was set back, a wait ends early.  Otherwise, it could last for hours.
    """
    return abs(now - since)


def numbers_in(stored: Iterable[Sequence[int]], former_count: int, count: int) -> list[int]:
    """Return the partitions in ranges that were stored when there were ``former_count``."""
    if former_count < 1 or count % former_count:
        return []
    former = (each for first, last in stored for each in range(first, min(last + 1, former_count)))
    return [part for each in former for part in range(each, count, former_count)]


def load(name: str, items: Iterable[KeyValue]) -> Partitions:
    """Return the partitions that consist of ``items``.  Keys with an invalid value are ignored."""
    found = Partitions(name)
    start = len(stored(found.keys.prefix))
    joined = []
    paused = None
    for item in items:
        kind, _, rest = item.name[start:].partition(b"/")
        if kind == b"owners" and (ownership := _decode(item.value, _OWNERSHIP)):
            owner = _OWNER.fullmatch(rest)
            if owner and ownership.count > int(owner[2]):
                revisions = item.create_revision, item.mod_revision
                found.owned.append(Owned(int(owner[2]), int(owner[1]), ownership, *revisions))
        elif kind == b"workers" and _ID.fullmatch(rest) and (about := _decode(item.value, _WORKER)):
            joined.append((item.create_revision, int(rest), about))
            found.worker_keys[int(rest)] = item
        elif kind == b"reports" and rest.isdigit() and (report := _decode(item.value, _REPORT)):
            found.reports[int(rest)] = report
        elif kind == b"stopped" and (stopped := _decode(item.value, _STOPPED)):
            found.stopped[stopped.worker] = rest.decode(errors="replace")
        elif kind == b"keeper":
            found.notes[rest.decode(errors="replace")] = item
        elif kind == b"paused" and not rest:
            paused = _decode(item.value, _PAUSED)
            found.paused_revision = item.mod_revision
        elif kind == b"count" and 1 <= (_decode(item.value, _COUNT) or 0) <= COUNT_MAX:
            found.count = int(item.value)
            found.revision = item.mod_revision
    found.workers = {worker: about for _, worker, about in sorted(joined, key=lambda each: each[0])}
    if paused is not None:
        found.paused = set(numbers_in(paused.ranges, paused.count, found.count))
    return found


def _decode(value: bytes, decoder: Decoder[T]) -> T | None:
    try:
        return decoder.decode(value)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None


# -- the keepers' leader on etcd -------------------------------------------------------------------

KEEPER_KEY = SYSTEM + b"keeper"
"""On etcd, no node has a keeper: this key's creator leads, as long as its lease lasts."""
_RULES = b"rules=2"
"""Marks keepers that balance by load, contain crashes, and pause partitions."""


def leader_value(host: str, pid: int) -> bytes:
    return f"{host} {pid} ".encode() + _RULES


def old_keeper(value: bytes) -> str | None:
    """Return the host and the process ID of a leader of an older release; None for others."""
    return None if b" rules=" in value else value.decode(errors="replace")
