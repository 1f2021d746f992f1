"""The keys of clients that stand for a running process, rather than for data.

Such a key is true only in its own cluster, and only until it is deleted.  If it is stored again, a
former owner returns.  Export, import, copy, restore and recovery therefore treat these keys apart,
and all of them ask this module.  Keys are given as clients see them, without their key space.
"""

from __future__ import annotations

import re

from uring.core.recipes import problems, timers
from uring.core.recipes.locks import GROUPS_PREFIX, is_lock_key
from uring.core.recipes.partitions import kind_of
from uring.core.recipes.schedules.keys import LIVE, RUN

_TIMER_WORKER = re.compile(timers.PREFIX.encode() + rb"([^/]+)/(worker|full)/[^/]+")


def is_running(key: bytes, lease: int) -> bool:
    """Tell whether a key that is attached to ``lease``, 0 for none, stands for a process."""
    return is_lock_key(key, lease) or is_worker_key(key) or is_keeper_key(key) or is_run_key(key)


def purpose_of(key: bytes, lease: int) -> str | None:
    """Return "worker", "schedule", "timer", "problems", "group" or "lock"; None for data."""
    if is_worker_key(key):
        return "worker"
    if not is_running(key, lease):
        return None
    if key.startswith(LIVE.encode()):
        return "schedule"
    if _TIMER_WORKER.fullmatch(key):
        return "timer"
    if key.startswith(problems.PREFIX.encode()):
        return "problems"
    return "group" if key.startswith(GROUPS_PREFIX.encode()) else "lock"


def is_worker_key(key: bytes) -> bool:
    """Tell whether a key stands for a worker, or for its ownership of a partition."""
    return kind_of(key) in ("worker", "report", "owner", "stopped")


def is_keeper_key(key: bytes) -> bool:
    """Tell whether a key has the keeper's notes about the workers of partitions."""
    return kind_of(key) == "note"


def is_run_key(key: bytes) -> bool:
    """Tell whether a key stands for the present run of a schedule.

    The processes of schedules and timers, and the members of groups, have keys in the form of a
    lock's.  The claim of a timer is data: without it, the timer would never run again.
    """
    return key.startswith(RUN.encode())


def claims_of(key: bytes) -> bytes | None:
    """Return the prefix of the claims that a worker of timers can have; None for other keys."""
    found = _TIMER_WORKER.fullmatch(key)
    return None if found is None or found[2] != b"worker" else key[: found.end(1)] + b"/run/"
