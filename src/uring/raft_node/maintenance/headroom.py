"""Decides which writes a node admits above its quota, so that work continues.

A backlog of timers can only be deleted by running it, and that takes leases, claims and results.
These are always admitted, because their size is bounded by the work that exists.  Whatever can pile
up, such as the timers that jobs set, is limited to the *headroom*.

The rule looks at keys, so that it also serves clients that know nothing of it.  Sizes alone would
not do, because a claim and a producer's new key both add data.

An attempt's outcome adds up to 500 bytes to a timer, and a copy for a pending ``on_give_up`` call.
"""

from collections.abc import Collection
from typing import NamedTuple

from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Command,
    DeleteRange,
    Grant,
    Once,
    Op,
    Put,
    Range,
    Txn,
)
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.keyspace.state import Readable
from uring.core.recipes import assignments, checkpoints, partitions, problems, rate_limits
from uring.core.recipes.jobs import timers
from uring.core.recipes.jobs.divergence import is_counter_key
from uring.core.recipes.jobs.give_up_calls import calls_keys, timer_of
from uring.core.recipes.jobs.schedules import keys as schedules
from uring.core.recipes.locks import is_lock_key, lease_ids_in
from uring.core.recipes.quota_hints import Hint, hint_of

# The fraction of the headroom up to which each kind of write is admitted.  Whatever can pile up
# stops first, so that it cannot take the room of locks.
NONE = 0.0
RESULTS = 0.75
USED_UP = 0.99
"""The most that a node reports for its quota, however far the data exceeds the headroom."""
ALL = 1.0
"""What a node reports below its disk reserve, where it admits nothing."""
SMALL_LOCK_BYTES = 1024
LOCK_BYTES_MAX = 64 * 1024
SMALL_CHECKPOINT_BYTES = 1024

_PREFIXES = (
    (schedules.LIVE, ALL),
    (schedules.HISTORY, ALL),
    (schedules.PREFIX, RESULTS),
    (rate_limits.PREFIX, ALL),
    (partitions.PREFIX, ALL),
    (problems.PREFIX, ALL),
)


class _Branch(NamedTuple):
    """What else a put's transaction does."""

    deleted: Collection[str] = ()
    hints: Collection[Hint | None] = ()
    stores_timer: bool = False


def headroom_bytes(quota: int, journal_bytes: int) -> int:
    """Return the size of the headroom.

    A node counts values only once they have left the journal, so the data can already be half a
    journal above the quota when the node notices.
    """
    return quota // 4 + journal_bytes


def admitted_until(command: Command, state: Readable) -> float:
    """Return the fraction of the headroom that can be in use while ``command`` is admitted."""
    if isinstance(command, Once):
        command = command.command
    if isinstance(command, Grant):
        return ALL
    if isinstance(command, Txn):
        return min(_of_branch(command.then, state), _of_branch(command.otherwise, state))
    return _of_put(command, _Branch(), state) if isinstance(command, Put) else NONE


def _of_branch(operations: Collection[Op], state: Readable) -> float:
    hints = {hint_of(_text(each.key)) for each in operations if isinstance(each, Range)}
    if Hint.DETAILS in hints:
        return NONE
    deleted = {_text(it.key) for it in operations if isinstance(it, DeleteRange) and not it.end}
    puts = [each for each in operations if isinstance(each, Put)]
    branch = _Branch(deleted, hints, any(b"/timer/" in each.key for each in puts))
    of_puts = (_of_put(each, branch, state) for each in puts)
    nested = (admitted_until(each, state) for each in operations if isinstance(each, Txn))
    return min((*of_puts, *nested), default=ALL)


def _text(name: bytes) -> str:
    return name[1:].decode(errors="surrogateescape")


def _of_put(put: Put, branch: _Branch, state: Readable) -> float:
    if put.key[:1] != CLIENT:
        return NONE
    key = _text(put.key)
    value = put.value or b""
    if is_counter_key(key):
        return ALL
    if key.startswith(timers.PREFIX):
        return _of_timers(key, value, branch, state)
    if key.startswith(assignments.PREFIX):
        is_error = key.startswith(assignments.AssignmentKeys(key.split("/")[1]).errors)
        return RESULTS if is_error else NONE
    if key.startswith(checkpoints.PREFIXES) and len(value) <= SMALL_CHECKPOINT_BYTES:
        return RESULTS if state.get(put.key) is None else ALL  # only new keys can pile up
    for prefix, fraction in _PREFIXES:
        if key.startswith(prefix):
            return fraction
    is_lock = lease_ids_in(put.key) if put.lease == KEEP_LEASE else is_lock_key(put.key, put.lease)
    if not is_lock or len(value) > LOCK_BYTES_MAX:
        return NONE
    return ALL if len(value) <= SMALL_LOCK_BYTES else USED_UP


def _of_timers(key: str, value: bytes, branch: _Branch, state: Readable) -> float:
    set_name = key.split("/")[1]
    keys = timers.TimerKeys(set_name)
    calls = calls_keys(set_name)
    if key.startswith(keys.timer):
        return _of_timer(keys, key.removeprefix(keys.timer), value, branch, state)
    if key.startswith(calls.timer):
        if (call := _stored(key, state)) is not None:
            return ALL if _fits(value, call) else RESULTS
        # A one-off timer is given up once, whereas the calls for a recurring one can pile up.
        timer = _stored(keys.timer + timer_of(key.removeprefix(calls.timer)), state)
        return RESULTS if timer is None or timer.is_recurring else ALL
    if key.startswith(calls.prefix):
        keys = calls
    if key.startswith((keys.due, keys.keyed.due, keys.keyed.by_time, keys.failed, keys.ending)):
        return ALL if branch.stores_timer else RESULTS  # the timer's own key decides
    # History is not admitted, because it would keep the cluster full after the backlog is gone.
    of_workers = keys.run, keys.keyed.slot, keys.worker, keys.full, keys.outbox
    return ALL if key.startswith(of_workers) or key in (keys.paused, keys.options) else NONE


def _of_timer(
    keys: timers.TimerKeys, name: str, value: bytes, branch: _Branch, state: Readable
) -> float:
    if Hint.FROM_JOB in branch.hints:
        return RESULTS
    if Hint.SUCCESSOR in branch.hints or _fits(value, _stored(keys.timer + name, state)):
        return ALL
    # The result of a run that ends.  If there is no room for it either, the worker shortens it.
    return RESULTS if keys.run + name in branch.deleted else NONE


def _stored(key: str, state: Readable) -> timers.Record | None:
    name = CLIENT + key.encode(errors="surrogateescape")
    record = state.get(name)
    return None if record is None else timers.Record.of(KeyValue(name, record))


def _fits(value: bytes, old: timers.Record | None) -> bool:
    """Return whether ``value`` adds no data to the timer ``old``, and at most a short error."""
    new = old and timers.Record.decode(value)
    if old is None or new is None or len(new.data) > len(old.data):
        return False
    return _error_length(new) <= _error_length(old) or new == new.without_details()


def _error_length(record: timers.Record) -> int:
    return len(record.error or "") + len(record.traceback or "")
