"""The key layout of a partition set.

These are ordinary client keys, so workers need only transactions, leases and watches.  For a set
named ``jobs``, they begin with ``partitions/jobs/``:

- ``count``: the number of partitions.  The keeper rewrites it with each assignment, so its mod
  revision shows whether another assignment has happened since it was read.
- ``workers/ID``: a running worker.  The key is attached to the worker's lease; ID is the lease ID.
  It holds the worker's options, host, process ID, start time and a hash of its command line.  A
  drained worker has the weight 0.
- ``owners/ID/NUMBER``: partition NUMBER belongs to worker ID.  The create revision is the fencing
  token.  Only the keeper creates and deletes these keys
  (:mod:`uring.core.partitions.ownership_changes`).
- ``reports/ID``: the newest partition that worker ID has received, the partitions whose work is
  failing, and the measured loads.  The key is attached to the worker's lease.
- ``stopped/NAME``: a worker that was told to stop and is expected to restart.  After the worker's
  own lease is gone, its partitions stay reserved for it until this key's lease expires, after
  ``grace`` seconds.  The value is the worker's ID.
- ``paused``: the partitions that an operator has paused.
- ``keeper/...``: state that the keeper saves for its successor: ``crashes``
  (:mod:`uring.core.partitions.probation`), ``loads`` and ``samples/N``
  (:mod:`uring.core.partitions.loads`), and ``moves`` (:mod:`uring.core.partitions.move_history`).
  The guarantee of one owner per partition depends on none of these keys.
"""

import hashlib
import re
from collections.abc import Sequence

PREFIX = "partitions/"
COUNT_MAX = 1 << 14
"""The maximum number of partitions in a set.

It is limited because the partition keeper reads all of a set's keys for each reassignment.
"""
WEIGHT_MAX = 65_535

_KEY = re.compile(
    rb"(?s)partitions/[^/]+/(?:(?P<count>count)|(?P<worker>workers/\d+)"
    rb"|(?P<report>reports/\d+)|(?P<owner>owners/(?P<id>\d+)/\d+)|(?P<stopped>stopped/.+)"
    rb"|(?P<note>keeper/(?:crashes|loads|moves|samples/\d+)))"
)


class PartitionKeys:
    """The keys and key prefixes of the partition set ``name``."""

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
        """Return a worker's ownership key for partition ``number``.

        Without ``number``, return the prefix of all of the worker's ownership keys.
        """
        return f"{self.owners}{worker}/{number}"

    def former_worker(self, worker: int) -> str:
        """Return the key that reserves the partitions of a worker found in a restored backup.

        That worker may still be running, so its partitions must not move until it has stopped.
        """
        return f"{self.stopped}former-worker-{worker}"


def partition_number(key: str, count: int) -> int:
    """Return the partition that ``key`` hashes to; see docs/guides/other-languages.md."""
    return int.from_bytes(hashlib.sha256(key.encode()).digest()[:8]) % count


def kind_of(key: bytes) -> str | None:
    """Return the kind of a partition set's key, or None for any other key.

    The kind is "count", "worker", "report", "owner", "stopped" or "note" (a ``keeper/`` key).
    """
    found = _KEY.fullmatch(key)
    return None if found is None else found.lastgroup


def workers_that_use(key: bytes) -> bytes | None:
    """Given a partition set's ``count`` key, return its ``workers/`` prefix; otherwise None."""
    return key.removesuffix(b"count") + b"workers/" if kind_of(key) == "count" else None


def worker_of(key: bytes) -> bytes:
    """Map an ownership key to its worker's key, and return any other key unchanged."""
    found = _KEY.fullmatch(key)
    if found is None or not found["owner"]:
        return key
    return key[: found.start("owner")] + b"workers/" + found["id"]


def count_in(spans: Sequence[Sequence[int]]) -> int:
    """Return the total number of integers in the inclusive ranges from :func:`ranges`."""
    return sum(last - first + 1 for first, last in spans)


def ranges(numbers: Sequence[int]) -> list[list[int]]:
    """Compress ascending ``numbers`` into inclusive [first, last] ranges."""
    found: list[list[int]] = []
    for number in numbers:
        if found and number == found[-1][1] + 1:
            found[-1][1] = number
        else:
            found.append([number, number])
    return found
