"""The notes of each worker about its work, and a check of the notes of all workers together.

All processes of a machine read the same monotonic clock.
"""

import os
import struct
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path

from attrs import define, field

_FORMAT = struct.Struct("<iqdd")


@define
class Tenure:
    """The time in which a worker certainly owned a partition, and worked on it."""

    worker: str
    token: int
    begin: float
    end: float


def now() -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC)


class JournalWriter:
    """The notes of one worker.  They outlive a process that is killed."""

    def __init__(self, directory: Path, worker: str) -> None:
        flags = os.O_CREAT | os.O_APPEND | os.O_WRONLY
        self._file = os.open(directory / f"{worker}.journal", flags)

    def write(self, partition: int, token: int, begin: float, end: float) -> None:
        os.write(self._file, _FORMAT.pack(partition, token, begin, end))


@define(eq=False)
class Journals:
    """The notes of all workers in a directory, read as they grow."""

    _directory: Path
    _offsets: dict[str, int] = field(factory=dict, init=False)
    tenures: dict[int, dict[int, Tenure]] = field(factory=lambda: defaultdict(dict), init=False)
    """The owners that each partition has had, by their tokens."""
    owners: dict[int, Tenure] = field(factory=dict, init=False)
    """The newest owner of each partition."""

    def read(self) -> None:
        for entry in os.scandir(self._directory):
            offset = self._offsets.get(entry.name, 0)
            if not entry.name.endswith(".journal") or entry.stat().st_size <= offset:
                continue
            with open(entry.path, "rb") as file:
                file.seek(offset)
                data = file.read()
            self._offsets[entry.name] = offset + len(data)
            for partition, token, begin, end in _FORMAT.iter_unpack(data):
                self.add(partition, Tenure(entry.name[:-8], token, begin, end))

    def add(self, partition: int, found: Tenure) -> None:
        known = self.tenures[partition].setdefault(found.token, found)
        known.begin, known.end = min(known.begin, found.begin), max(known.end, found.end)
        newest = self.owners.setdefault(partition, known)
        if known.token > newest.token:
            self.owners[partition] = known

    def owned_by(self, worker: str) -> list[int]:
        return [partition for partition, each in self.owners.items() if each.worker == worker]

    def loads(self) -> Counter[str]:
        """Return the number of partitions of each worker."""
        return Counter(each.worker for each in self.owners.values())

    def changes(self, since: float = 0.0) -> Iterator[tuple[int, Tenure, Tenure]]:
        """Return each partition that changed its owner, with the former and the next one."""
        for partition, tenures in self.tenures.items():
            ordered = [tenures[token] for token in sorted(tenures)]
            for before, after in pairwise(ordered):
                if after.begin > since:
                    yield partition, before, after

    def overlaps(self) -> list[str]:
        """Return a message for each partition that had two owners at once."""
        return [
            f"partition {partition}: {before.worker} worked for {before.end - after.begin:.3f} s "
            f"after {after.worker} had begun (tokens {before.token} and {after.token})"
            for partition, before, after in self.changes()
            if before.end > after.begin
        ]


def percentile(values: Iterable[float], share: float) -> float:
    """Return the smallest value that ``share`` of all values do not exceed."""
    ordered = sorted(values)
    return ordered[max(0, -int(-len(ordered) * share // 1) - 1)]
