"""Requests that list leases, and inspect or break locks, semaphores and elections.

Each process that holds or waits for a lock has one key in the lock's queue, called its *turn*;
:mod:`uring.core.recipes.locks` defines the rules.  Locks have no common key prefix, so they are
discovered by listing leases, or the keys under a requested prefix.  Lock names here are those that
clients use, without the internal ``CLIENT`` prefix.  The wait for a lock is in
``websocket/locks.py``.
"""

import math
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import chain
from typing import Any

from attrs import frozen

from uring.core.auth.permissions import needed
from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read, write
from uring.core.keyspace.commands import (
    Compare,
    DeleteRange,
    GetLease,
    GetLeases,
    LeaseHolder,
    Range,
    RangeResult,
    Revoke,
    Txn,
)
from uring.core.keyspace.keys import after as end_of
from uring.core.keyspace.leases import ID_END, RESERVED_IDS
from uring.core.keyspace.limits import LEASES_SHOWN
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.mring.model import worker_name
from uring.core.recipes.ephemeral_keys import is_router_key, is_worker_key, purpose_of
from uring.core.recipes.locks import (
    count_holders,
    is_in_queue,
    is_lock_key,
    key_range,
    resembles_lock_key,
    split_limit,
)
from uring.errors import Forbidden, NotFound
from uring.request_handlers import kv
from uring.request_handlers.arguments import (
    ChangingTask,
    Count,
    Id,
    Key,
    Outcome,
    Prefix,
    ReadingTask,
)
from uring.request_handlers.encoding.values import text_or_base64
from uring.utils.batching import slices

SEARCH_QUERIES = 16
"""The maximum number of lease queries in one search for locks.

A search may need several queries, because the etcd engine returns only a few leases at a time.
"""
SEARCH_KEYS = 10_000
SEARCH_BYTES = 4 << 20
"""If a prefix has more keys or bytes than this, its locks are found by their leases instead."""
LEASED_KEYS = 10_000
"""A page of the search by leases ends once their keys are this many."""
QUEUES_PER_READ = 100
"""The number of lock queues to read per request.  The reads must fit in one transaction."""
PAGE_KEYS = 1000
PAGE_BYTES = 256 << 10
FEW_TURNS = 500
"""Queues with more holders and waiters than this are processed in a thread, not in the reactor."""
LOCK_VALUE_BYTES = 256
"""Listings truncate a lock holder's value to this many bytes."""


@frozen
class Turn:
    """One process's key in a lock's queue."""

    item: KeyValue
    limit: float
    """The holder limit that this process asked for.  Infinite if it wants a shared (read) lock."""
    value: bytes
    """The value that the process stored in its lock key, with the encoded ``limit`` removed."""

    @classmethod
    def of(cls, item: KeyValue) -> Turn:
        return cls(item, *split_limit(item.value))

    @property
    def token(self) -> int:
        return self.item.create_revision


@frozen
class Queue:
    """A lock's holders and waiters, each in order of arrival."""

    name: bytes
    holders: Sequence[Turn]
    waiters: Sequence[Turn]

    @classmethod
    def of(cls, name: bytes, items: Iterable[KeyValue]) -> Queue:
        """Build the lock's queue from ``items``, ignoring unrelated keys."""
        own = (Turn.of(item) for item in items if _is_turn(name, item))
        turns = sorted(own, key=lambda turn: turn.token)
        held = count_holders(turn.limit for turn in turns)
        return cls(name, turns[:held], turns[held:])

    @property
    def is_data(self) -> bool:
        """Whether the queue has only ordinary keys, so that no process is waiting behind them."""
        return all(_is_coincidence(turn.item) for turn in chain(self.holders, self.waiters))


def _is_turn(name: bytes, item: KeyValue) -> bool:
    """Return whether ``item`` is a key in the queue of the lock ``name``.

    A worker's key looks like a lock key, because both end with a lease ID.  Worker keys are
    excluded, so that breaking a lock never revokes a worker's lease.
    """
    is_worker = is_worker_key(item.key) or is_router_key(item.key, bool(item.lease))
    return is_in_queue(name, item.key, item.lease) and not is_worker


def _is_coincidence(item: KeyValue) -> bool:
    """Return whether ``item`` is data that happens to end in its lease's ID, like ``customer/7``.

    uring's locks have 16 digits, etcd's locks have no value, and etcd's elections normally use an
    assigned ID, which is large.  This is a guess, so use it only to decide what is shown.
    """
    if not 0 < item.lease <= RESERVED_IDS or purpose_of(item.key, item.lease) != "lock":
        return False
    return not resembles_lock_key(item.key, bool(item.value))


async def find_names(engine: Engine, after: int, stale: bool) -> tuple[set[bytes], int]:
    """Find lock names in one page of leases, starting after the lease ID ``after``.

    Return the names and the ``after`` value for the next page, which is 0 after the last page.
    """
    names = set[bytes]()
    left = LEASES_SHOWN
    keys_read = 0
    for _ in range(SEARCH_QUERIES):
        (found,) = await read(engine, GetLeases(after, left), stale=stale)
        for holder in found.items:
            keys = await _keys_of(engine, holder, stale)
            # Reading the queue of "customer" for the sake of customer/7 would read all customers.
            data = {item.key for item in holder.items if _is_coincidence(item)}
            locks = (key for key in keys if purpose_of(key, holder.lease.id) == "lock")
            names.update(key.rpartition(b"/")[0] for key in locks if key not in data)
            keys_read += len(keys)
            if keys_read >= LEASED_KEYS:
                return names, holder.lease.id
        after = found.last
        left -= len(found.items)
        if not (after and left):
            break
    return names, after


async def _names_under(engine: Engine, prefix: bytes, stale: bool) -> set[bytes] | None:
    """Find lock names in the keys under ``prefix``.  Return None if those cannot all be read."""
    start = CLIENT + prefix
    # The lease IDs are needed.  etcd 3.7 omits them with keys_only, so do not use it on etcd.
    query = Range(start, end_of(start), SEARCH_KEYS, SEARCH_BYTES, keys_only=not engine.is_remote)
    try:
        (found,) = await read(engine, query, stale=stale)
    except Forbidden:  # the token may still see some of the locks
        return None

    def work() -> set[bytes]:
        locks = (it for it in found.items if it.lease and purpose_of(it.key, it.lease) == "lock")
        return {item.key.rpartition(b"/")[0] for item in locks}

    return None if found.more else await compute(engine, work, len(found.items) > FEW_TURNS)


async def _keys_of(engine: Engine, holder: LeaseHolder, stale: bool) -> list[bytes]:
    """Return a lease's keys, with an extra read if the lease listing truncated them."""
    names = [item.name for item in holder.items]
    lease = holder.lease.id
    is_worker = any(purpose_of(item.key, lease) == "worker" for item in holder.items)
    if holder.key_count > len(names) and not is_worker:
        ((_, names),) = await read(engine, GetLease(lease), stale=stale)
    return [name[1:] for name in names if name[:1] == CLIENT]


async def read_queues(engine: Engine, names: Sequence[bytes], stale: bool = False) -> list[Queue]:
    """Return the queues of the named locks, omitting locks that nobody holds."""
    queues: list[Queue] = []
    for batch in slices(names, QUEUES_PER_READ):
        first_pages = await read(engine, *map(_page, batch), stale=stale)
        found = [
            await _read_rest(engine, name, page, stale)
            for name, page in zip(batch, first_pages, strict=True)
        ]
        is_large = sum(map(len, found)) > FEW_TURNS
        queues += await compute(engine, partial(_held_queues, batch, found), is_large)
    return queues


def _held_queues(names: Sequence[bytes], items: Sequence[list[KeyValue]]) -> list[Queue]:
    return [queue for queue in map(Queue.of, names, items, strict=False) if queue.holders]


async def _read_rest(engine: Engine, name: bytes, page: RangeResult, stale: bool) -> list[KeyValue]:
    """Return all of a lock's keys, given the first ``page``, by reading the remaining pages."""
    items = list(page.items)
    while page.more:
        (page,) = await read(engine, _page(name, page.items[-1].name + b"\0"), stale=stale)
        items += [item for item in page.items if _is_turn(name, item)]
    return items


def _page(name: bytes, start: bytes = b"") -> Range:
    first, end = key_range(CLIENT + name)
    return Range(max(start, first), end, PAGE_KEYS, PAGE_BYTES)


async def break_lock(engine: Engine, name: bytes, token: int = 0) -> Queue:
    """Remove all of a lock's holders, or only the holder or waiter with the fencing ``token``.

    Their leases are revoked, as if the processes had died.  Deleting only their keys would not be
    enough, because etcd and REST clients would not notice the deletion.

    Return the removed holders and waiters.  Raises NotFound if nobody holds the lock, or if no
    process has that token.
    """
    engine.require(needed(DeleteRange(CLIENT + name + b"/")))
    text = name.decode(errors="replace")
    queues = await read_queues(engine, [name])
    if not queues:
        raise NotFound(f"nobody holds the lock {text!r}")
    holders = [turn for turn in queues[0].holders if token in (0, turn.token)]
    waiters = [turn for turn in queues[0].waiters if turn.token == token]
    if not (holders or waiters):
        raise NotFound(f"no process holds or awaits the lock {text!r} with the token {token}")
    items = [turn.item for turn in (*holders, *waiters)]
    leases = {item.lease for item in items if is_lock_key(item.key, item.lease)}
    # Check access to every lease first, so that a permission error leaves the lock unchanged.
    for lease in leases:
        await read(engine, GetLease(lease))
    # Only a transaction can finish a call.  In the same log entry as the revocations, it keeps a
    # retry from taking the lock away from its next holder.
    finish = Txn((), (Range(items[0].name, keys_only=True),))
    await write(engine, *map(Revoke, sorted(leases)), finish)
    for item in items:
        # A restored or imported key has no lease of its own to revoke, so delete the key.
        if item.lease not in leases:
            is_same = Compare(item.name, "create", "=", item.create_revision)
            await write(engine, Txn((is_same,), (DeleteRange(item.name),)))
    return Queue(name, holders, waiters)


class _LeasePage(ReadingTask, frozen=True):
    """A request for the page of results that follows the lease ID ``after``.

    ``after`` is an unsigned 64-bit number, so etcd's negative lease IDs appear as 2^63 and above.
    """

    after: int = 0

    def __post_init__(self) -> None:
        if not 0 <= self.after < ID_END:  # msgspec's constraints cannot express a bound this large.
            raise ValueError('after must be the value of "after" from the previous page')


class ListLocks(_LeasePage, frozen=True):
    name: Prefix = ""
    prefix: Prefix = ""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        found, last = await self._find_names(engine, is_stale)
        names = sorted(name for name in found if name.startswith(self.prefix.encode()))
        queues = await read_queues(engine, names, is_stale)
        count = sum(len(queue.holders) + len(queue.waiters) for queue in queues)

        def work() -> list[dict[str, Any]]:
            # Such data would block a lock of the same name, so a lookup by name shows it.
            return [_queue_to_json(engine, it) for it in queues if self.name or not it.is_data]

        locks = await compute(engine, work, count > FEW_TURNS)
        return 200, {"locks": locks, "after": last or None}, None

    async def _find_names(self, engine: Engine, is_stale: bool) -> tuple[set[bytes], int]:
        if self.name:
            return {self.name.encode()}, 0
        if self.prefix and not self.after:
            found = await _names_under(engine, self.prefix.encode(), is_stale)
            if found is not None:
                return found, 0
        return await find_names(engine, self.after, is_stale)


class BreakLock(ChangingTask, frozen=True):
    name: Key
    token: Id | None = None

    async def run(self, engine: Engine) -> Outcome:
        removed = await break_lock(engine, self.name.encode(), self.token or 0)
        data = {
            "name": self.name,
            "holders": list(map(_turn_to_json, removed.holders)),
            "waiters": list(map(_turn_to_json, removed.waiters)),
        }
        return 200, data, None

    async def retried(self, engine: Engine) -> Outcome:
        return 200, {"name": self.name, "holders": [], "waiters": []}, None


class ListLeases(_LeasePage, frozen=True):
    limit: Count = 100

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        (found,) = await read(engine, GetLeases(self.after, self.limit), stale=is_stale)
        leases = [_holder_to_json(engine, holder) for holder in found.items]
        return 200, {"leases": leases, "after": found.last or None}, None


def _shortened(value: bytes) -> str:
    return value[:LOCK_VALUE_BYTES].decode(errors="replace")


def _queue_to_json(engine: Engine, queue: Queue) -> dict[str, Any]:
    return {
        "name": text_or_base64(queue.name),
        "holders": [_with_age(engine, turn, queue.name) for turn in queue.holders],
        "waiters": [_with_age(engine, turn, None) for turn in queue.waiters],
    }


def _with_age(engine: Engine, turn: Turn, held: bytes | None) -> dict[str, Any]:
    """Return a holder or waiter as JSON, including how long it has held or waited.

    ``held`` is the lock's name for a holder, and None for a waiter.
    """
    lease = turn.item.lease
    seconds, is_exact = engine.held_since(lease, held) if lease else (0.0, False)
    if held is not None and turn.limit > 1 and is_exact:
        # held_since() counts from the last time that anyone released the lock, but this holder of a
        # shared lock may have acquired it earlier.  The lease's age is an upper bound, so report
        # the time as exact only if the two differ by less than a second.
        is_exact = engine.held_since(lease, None)[0] - seconds < 1
    return {**_turn_to_json(turn), "seconds": round(seconds, 3), "exact": is_exact}


def _turn_to_json(turn: Turn) -> dict[str, Any]:
    return {
        "token": turn.token,
        "value": _shortened(turn.value),
        "limit": None if turn.limit == math.inf else turn.limit,
        "key": text_or_base64(turn.item.key),
        "lease": turn.item.lease or None,
    }


def _holder_to_json(engine: Engine, holder: LeaseHolder) -> dict[str, Any]:
    """Return a lease as JSON, including the lock or ring node that it belongs to."""
    keys = [item for item in holder.items if item.name[:1] == CLIENT]
    candidates = [item for item in keys if not _is_coincidence(item)]
    locks = [item for item in candidates if is_lock_key(item.key, holder.lease.id)]
    lock = None
    name = None
    if locks:
        name = locks[0].key.rpartition(b"/")[0]
        value = _shortened(locks[0].value)
        lock = {"name": text_or_base64(name), "token": locks[0].create_revision, "value": value}
    seconds, is_exact = engine.held_since(holder.lease.id, name)
    node = next(filter(None, map(worker_name, holder.items)), None)
    purposes = (purpose_of(item.key, holder.lease.id) for item in candidates)
    return {
        **kv.lease_to_json(holder.lease),
        "purpose": "ring" if node is not None else next(filter(None, purposes), None),
        "seconds": round(seconds, 3),
        "exact": is_exact,
        "node": node,
        "lock": lock,
        "keys": [text_or_base64(item.key) for item in keys],
        "key_count": holder.key_count,
    }
