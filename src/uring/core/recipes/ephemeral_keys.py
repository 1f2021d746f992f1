"""Identifies ephemeral keys: client keys that represent a running process rather than data.

An ephemeral key is meaningful only in its own cluster, and only until it is deleted.  Writing it
back later would resurrect a previous owner.  Export, import, copy, restore and recovery therefore
handle these keys specially, and all of them use this module to recognise them.  Keys are passed in
as clients see them, without the internal key space prefix.

A router's keys count only if they have a lease.  After a restore, a ``Router``'s report is not
shown, and expires with its worker's placeholder.  A ring's report is unchanged, and so is a key's
record, unless a worker or lock shares its lease.
"""

import re

from uring.core.recipes import problems, routers
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.give_up_calls import ANY_SET
from uring.core.recipes.jobs.schedules.keys import LIVE, RUN
from uring.core.recipes.locks import GROUPS_PREFIX, is_lock_key
from uring.core.recipes.partitions import kind_of

_TIMER_WORKER = re.compile(f"{timers.PREFIX}({ANY_SET})/(worker|full)/[^/]+".encode())


def is_running(key: bytes, lease: int) -> bool:
    """Return whether a key represents a running process.  ``lease`` is its lease, or 0 if none."""
    return (
        is_lock_key(key, lease)
        or is_worker_key(key)
        or is_keeper_key(key)
        or is_run_key(key)
        or is_router_key(key, bool(lease))
    )


def purpose_of(key: bytes, lease: int) -> str | None:
    """Return what kind of process a key represents, or None if the key is ordinary data.

    The result is "worker", "schedule", "timer", "problems", "group" or "lock".
    """
    if is_worker_key(key) or is_router_key(key, bool(lease)):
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
    """Return whether a key represents a partition worker or its ownership of a partition."""
    return kind_of(key) in ("worker", "report", "owner", "stopped")


def is_router_key(key: bytes, is_leased: bool) -> bool:
    """Return whether a key represents a router's worker, its report or its ownership of a key."""
    return routers.kind_of(key, is_leased) is not None


def is_keeper_key(key: bytes) -> bool:
    """Return whether a key holds the partition keeper's internal state."""
    return kind_of(key) == "note"


def is_run_key(key: bytes) -> bool:
    """Return whether a key represents the current run of a schedule.

    There is no equivalent for timers.  A timer's claim (the record of a running attempt) counts as
    data, because without it the timer would never run again.  The keys of job workers and group
    members look like lock keys, so :func:`is_lock_key` recognizes them.
    """
    return key.startswith(RUN.encode())


def claims_of(key: bytes) -> bytes | None:
    """Given a timer worker's key, return the ``run/`` prefix of the same timer set.

    That prefix holds the claims, which record the running attempts.  Return None for other keys.
    """
    found = _TIMER_WORKER.fullmatch(key)
    return None if found is None or found[2] != b"worker" else key[: found.end(1)] + b"/run/"
