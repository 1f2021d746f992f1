"""The keys of clients that stand for a running process, rather than for data.

Such a key is true only in its own cluster, and only until it is deleted.  If it is stored again, a
former owner returns.  Export, import, copy, restore and recovery therefore treat these keys apart,
and all of them ask this module.  Keys are given as clients see them, without their key space.
"""

from __future__ import annotations

import re

_LOCK = re.compile(rb"(?s).+/(-?[0-9a-f]{1,16})")
_WORKER = re.compile(
    rb"(?s)partitions/[^/]+/(?:(?:workers|reports)/\d+|owners/\d+/\d+|stopped/.+)",
)
_KEEPER = re.compile(rb"partitions/[^/]+/keeper/(?:crashes|loads|moves|samples/\d+)")
_COUNT = re.compile(rb"(partitions/[^/]+/)count")
LOCK_DIGITS = 16
"""The length of the lease in the keys of uring's locks; etcd's clients write no leading zeros."""


def is_running(key: bytes, lease: int) -> bool:
    """Tell whether a key that is attached to ``lease``, 0 for none, stands for a process."""
    return is_lock_key(key, lease) or is_worker_key(key) or is_keeper_key(key) or is_run_key(key)


def is_lock_key(key: bytes, lease: int) -> bool:
    """Tell whether the holder of ``lease`` holds or awaits a lock or an election by this key."""
    found = _LOCK.fullmatch(key)
    return bool(lease and found and (int(found[1], 16) - lease) % 2**64 == 0)


def is_in_queue(name: bytes, key: bytes, lease: int) -> bool:
    """Tell whether ``key`` is a turn at the lock ``name``.

    In the form of uring's clients, it counts with any lease or without one.  The key of a worker
    ends with the ID of its lease, too, but is no turn.
    """
    found = _LOCK.fullmatch(key)
    if found is None or key[: found.start(1)] != name + b"/" or is_worker_key(key):
        return False
    return len(found[1]) == LOCK_DIGITS or is_lock_key(key, lease)


def purpose_of(key: bytes, lease: int) -> str | None:
    """Return "worker", "schedule", "group" or "lock" for a key of a process, None for data."""
    if is_worker_key(key):
        return "worker"
    if not is_running(key, lease):
        return None
    if key.startswith(b"schedules/live/"):
        return "schedule"
    return "group" if key.startswith(b"groups/") else "lock"


def is_worker_key(key: bytes) -> bool:
    """Tell whether a key stands for a worker, or for its ownership of a partition."""
    return _WORKER.fullmatch(key) is not None


def is_keeper_key(key: bytes) -> bool:
    """Tell whether a key has the keeper's notes about the workers of partitions."""
    return _KEEPER.fullmatch(key) is not None


def is_run_key(key: bytes) -> bool:
    """Tell whether a key stands for the present run of a schedule.

    The processes of schedules, and the members of groups, have keys in the form of a lock's.
    """
    return key.startswith(b"schedules/live/run/")


def resembles_lock_key(key: bytes, has_value: bool) -> bool:
    """Tell whether a key whose lease is not known any more was probably that of a lock.

    A key such as ``session/12`` is more likely data, unless it is empty, as etcd's locks are.
    """
    found = _LOCK.fullmatch(key)
    return found is not None and (len(found[1]) == LOCK_DIGITS or not has_value)


def workers_that_use(key: bytes) -> bytes | None:
    """Return the prefix of the workers whose work would be interrupted by a change of ``key``."""
    found = _COUNT.fullmatch(key)
    return None if found is None else found[1] + b"workers/"


def worker_of(key: bytes) -> bytes:
    """Return the key of the worker for a key of its ownership, and any other key unchanged."""
    return re.sub(rb"\A(partitions/[^/]+)/owners/(\d+)/\d+\Z", rb"\1/workers/\2", key)
