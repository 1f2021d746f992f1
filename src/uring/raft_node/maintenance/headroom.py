"""Decides which writes may use the headroom above the quota, so that work continues.

A backlog of timers can only be deleted by running it, and that takes leases, claims and results.
The rule looks at keys, so that it also serves clients that know nothing of it.
"""

from __future__ import annotations

from collections.abc import Collection

from uring.core.keyspace.commands import KEEP_LEASE, Command, DeleteRange, Grant, Once, Op, Put, Txn
from uring.core.keyspace.records import CLIENT
from uring.core.recipes import assignments, partitions, problems, rate_limits, timers
from uring.core.recipes.divergence import is_counter_key
from uring.core.recipes.give_up_calls import calls_keys
from uring.core.recipes.locks import is_lock_key, split_key
from uring.core.recipes.schedules import keys as schedules

# The fraction of the headroom up to which each kind of write is admitted.  Whatever can pile up
# stops first, so that it cannot take the room of locks.
NONE = 0.0
RESULTS = 0.75
ALL = 1.0
LOCK_BYTES_MAX = 64 * 1024

_PREFIXES = (
    (schedules.LIVE, ALL),
    (schedules.PREFIX, RESULTS),
    (rate_limits.PREFIX, ALL),
    (partitions.PREFIX, ALL),
    (problems.PREFIX, ALL),
)


def headroom_bytes(quota: int, journal_bytes: int) -> int:
    """Return the size of the headroom.

    A node counts values only once they have left the journal, so the data can already be half a
    journal above the quota when the node notices.
    """
    return quota // 4 + journal_bytes


def admitted_until(command: Command) -> float:
    """Return the fraction of the headroom that can be in use while ``command`` is admitted."""
    if isinstance(command, Once):
        command = command.command
    if isinstance(command, Grant):
        return ALL
    if isinstance(command, Txn):
        return min(_of_branch(command.then), _of_branch(command.otherwise))
    return _of_put(command, ()) if isinstance(command, Put) else NONE


def _of_branch(operations: Collection[Op]) -> float:
    deleted = {each.key for each in operations if isinstance(each, DeleteRange) and not each.end}
    puts = (_of_put(each, deleted) for each in operations if isinstance(each, Put))
    nested = (admitted_until(each) for each in operations if isinstance(each, Txn))
    return min((*puts, *nested), default=ALL)


def _of_put(put: Put, deleted: Collection[bytes]) -> float:
    if put.key[:1] != CLIENT:
        return NONE
    key = put.key[1:].decode(errors="surrogateescape")
    if is_counter_key(key):
        return ALL
    if key.startswith(timers.PREFIX):
        return _of_timers(key, deleted)
    if key.startswith(assignments.PREFIX):
        is_error = key.startswith(assignments.Keys(key.split("/")[1]).errors)
        return RESULTS if is_error else NONE
    for prefix, fraction in _PREFIXES:
        if key.startswith(prefix):
            return fraction
    is_lock = split_key(put.key) if put.lease == KEEP_LEASE else is_lock_key(put.key, put.lease)
    return ALL if is_lock and len(put.value or b"") <= LOCK_BYTES_MAX else NONE


def _of_timers(key: str, deleted: Collection[bytes]) -> float:
    set_name = key.split("/")[1]
    keys = timers.Keys(set_name)
    if key.startswith((calls := calls_keys(set_name)).prefix):
        is_of_worker = key.startswith((calls.run, calls.worker, calls.full))
        return ALL if is_of_worker else RESULTS
    if key.startswith(keys.timer):
        # Only the transaction that releases a timer's claim can write the timer.
        claim = keys.run + key.removeprefix(keys.timer)
        return RESULTS if CLIENT + claim.encode(errors="surrogateescape") in deleted else NONE
    if key.startswith((keys.due, keys.keyed.due, keys.keyed.by_time, keys.failed, keys.ending)):
        return RESULTS
    # History is not admitted, because it would keep the cluster full after the backlog is gone.
    of_workers = keys.run, keys.keyed.slot, keys.worker, keys.full, keys.outbox
    return ALL if key.startswith(of_workers) or key in (keys.paused, keys.options) else NONE
