"""The keys of partitions.

They are ordinary keys of clients, so that workers need only transactions, leases and watches.
For the partitions with the name ``jobs``, they begin with ``partitions/jobs/``:

- ``count``: the number of partitions.  The keeper stores it again with each assignment, so that its
  mod revision shows whether partitions were assigned in the meantime.
- ``workers/ID``: a running worker, attached to its lease; ID is the lease.
- ``owners/ID/NUMBER``: partition NUMBER belongs to worker ID.  The create revision is the fencing
  token.  Only the keeper creates and deletes these keys
  (:mod:`uring.core.partitions.ownership_changes`).
- ``reports/ID``: what worker ID has received, which work fails, and the loads of its partitions.
- ``stopped/NAME``: a worker that was told to stop and should return.  When its own lease has ended,
  its partitions wait for it until the lease of this key ends.
- ``paused``: the partitions that an operator has paused.
- ``keeper/...``: the keeper's notes, which the next keeper needs: ``crashes``
  (:mod:`uring.core.partitions.probation`), ``loads`` and ``samples/N``
  (:mod:`uring.core.partitions.loads`), and ``moves`` (:mod:`uring.core.partitions.move_history`).
  Single ownership depends on none of them.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence

PREFIX = "partitions/"
COUNT_MAX = 1 << 14
"""The most partitions with one name.  The keeper reads all of them before it assigns any."""
WEIGHT_MAX = 65_535

_KEY = re.compile(
    rb"(?s)partitions/[^/]+/(?:(?P<count>count)|(?P<worker>workers/\d+)"
    rb"|(?P<report>reports/\d+)|(?P<owner>owners/(?P<id>\d+)/\d+)|(?P<stopped>stopped/.+)"
    rb"|(?P<note>keeper/(?:crashes|loads|moves|samples/\d+)))"
)


class Keys:
    """The keys of the partitions ``name``, and the prefixes of those that end with an ID."""

    def __init__(self, name: str) -> None:
        self.prefix = prefix = f"{PREFIX}{name}/"
        self.count = f"{prefix}count"
        self.paused = f"{prefix}paused"
        self.notes = f"{prefix}keeper/"
        self.workers = f"{prefix}workers/"
        self.owners = f"{prefix}owners/"
        self.reports = f"{prefix}reports/"
        self.stopped = f"{prefix}stopped/"

    def owner(self, worker: int, number: int | str = "") -> str:
        """Return the key by which a worker owns a partition, or the prefix of all its keys."""
        return f"{self.owners}{worker}/{number}"

    def former_worker(self, worker: int) -> str:
        """Return the key that reserves a worker's partitions after a restore, until it stops."""
        return f"{self.stopped}former-worker-{worker}"


def partition_number(key: str, count: int) -> int:
    """Return the number of the partition of ``key``; see docs/reference/partitions.md."""
    return int.from_bytes(hashlib.sha256(key.encode()).digest()[:8]) % count


def kind_of(key: bytes) -> str | None:
    """Return "count", "worker", "report", "owner", "stopped" or "note"; None for other keys."""
    found = _KEY.fullmatch(key)
    return None if found is None else found.lastgroup


def workers_that_use(key: bytes) -> bytes | None:
    """Return the prefix of the workers whose work would be interrupted by a change of ``key``."""
    return key.removesuffix(b"count") + b"workers/" if kind_of(key) == "count" else None


def worker_of(key: bytes) -> bytes:
    """Return the worker's key for a key of its ownership, and any other key unchanged."""
    found = _KEY.fullmatch(key)
    if found is None or not found["owner"]:
        return key
    return key[: found.start("owner")] + b"workers/" + found["id"]


def count_in(spans: Sequence[Sequence[int]]) -> int:
    """Return how many numbers a result of :func:`ranges` contains."""
    return sum(last - first + 1 for first, last in spans)


def ranges(numbers: Sequence[int]) -> list[list[int]]:
    """Return the ranges in ascending ``numbers``, each as its first and last number."""
    found: list[list[int]] = []
    for number in numbers:
        if found and number == found[-1][1] + 1:
            found[-1][1] = number
        else:
            found.append([number, number])
    return found
