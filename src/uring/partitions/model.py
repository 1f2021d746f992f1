"""Partitions of work, the workers that share them, and the keys in which both are stored.

The keys are ordinary keys of clients, so that workers need only transactions, leases and watches.
For the partitions with the name ``jobs``, they begin with ``partitions/jobs/``:

- ``count``: the number of partitions.  The keeper stores it again with each assignment, so that its
  mod revision shows whether partitions were assigned in the meantime.
- ``workers/ID``: a running worker, attached to its lease; ID is the lease.
- ``owners/ID/NUMBER``: partition NUMBER belongs to worker ID.  The create revision is the fencing
  token.  Only the keeper creates and deletes these keys (:mod:`uring.partitions.assignment`).
- ``reports/ID``: what worker ID has received, and which work fails; only people need this.
- ``stopped/NAME``: a worker that was told to stop and should return.  When its own lease has ended,
  its partitions wait for it until the lease of this key ends.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable
from math import gcd
from typing import TypeVar

import msgspec
from attrs import define, field
from msgspec import Struct
from msgspec.json import Decoder

from uring.keyspace.commands import Range
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT, KeyValue

PREFIX = CLIENT + b"partitions/"
COUNT_MAX = 1 << 14
"""The most partitions with one name.  The keeper reads all of them before it assigns any."""
WEIGHT_MAX = 65_535
_ID = re.compile(rb"[1-9]\d*")
_OWNER = re.compile(rb"([1-9]\d*)/(0|[1-9]\d*)")
T = TypeVar("T")


class Worker(Struct, frozen=True):
    """The value of a key ``workers/ID``."""

    name: str = ""
    weight: int = 1
    """A worker with the weight 0 gets no partitions, and hands over those that it has."""
    zone: str = ""
    value: str = ""


class Report(Struct, frozen=True):
    """The value of a key ``reports/ID``.  Workers of older releases have none."""

    seen: int = 0
    """The token of the newest partition that the worker has received."""
    failing: tuple[int, ...] = ()
    """The partitions whose work fails again and again."""


class Stopped(Struct, frozen=True):
    """The value of a key ``stopped/NAME``."""

    worker: int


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
    """The wall-clock time when the owner got the partition, for people only."""


class Owned(Struct, frozen=True, gc=False):
    """A partition and its owner."""

    number: int
    worker: int
    ownership: Ownership
    token: int
    revision: int
    """The mod revision of the key."""


_OWNERSHIP, _WORKER, _STOPPED = Decoder(Ownership), Decoder(Worker), Decoder(Stopped)
_REPORT, _COUNT = Decoder(Report), Decoder(int)


@define(eq=False)
class Partitions:
    """All keys of one name, as they were read at one revision."""

    name: str
    count: int = 0
    revision: int = 0
    """The revision of the last assignment; 0 if there are no partitions with this name."""
    workers: dict[int, Worker] = field(factory=dict)
    """The running workers in the order in which they joined."""
    worker_keys: dict[int, KeyValue] = field(factory=dict)
    reports: dict[int, Report] = field(factory=dict)
    owned: list[Owned] = field(factory=list)
    stopped: dict[int, str] = field(factory=dict)
    """The names of the stopped workers that should return."""

    def key(self, *parts: str | int) -> bytes:
        return PREFIX + "/".join((self.name, *map(str, parts))).encode()

    def worker_name(self, worker: int) -> str | None:
        """Return the name of a running worker, or of one that should return; None for others."""
        found = self.workers.get(worker)
        return self.stopped.get(worker) if found is None else found.name or str(worker)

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


def partitions_range(name: str) -> Range:
    """Return the query of all keys of the partitions ``name``."""
    prefix = PREFIX + f"{name}/".encode()
    return Range(prefix, after(prefix))


def name_of(key: bytes) -> str:
    """Return the name of the partitions that a key belongs to."""
    return key[len(PREFIX) :].partition(b"/")[0].decode(errors="replace")


def is_report(key: bytes) -> bool:
    """Tell whether a key is the report of a worker, which does not affect any assignment."""
    return key[len(PREFIX) :].partition(b"/")[2].startswith(b"reports/")


def load(name: str, items: Iterable[KeyValue]) -> Partitions:
    """Return the partitions that consist of ``items``.  Keys with an invalid value are ignored."""
    found = Partitions(name)
    start, joined = len(found.key("")), []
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
        elif kind == b"count" and 1 <= (_decode(item.value, _COUNT) or 0) <= COUNT_MAX:
            found.count, found.revision = int(item.value), item.mod_revision
    found.workers = {worker: about for _, worker, about in sorted(joined, key=lambda each: each[0])}
    return found


def _decode(value: bytes, decoder: Decoder[T]) -> T | None:
    try:
        return decoder.decode(value)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return None
