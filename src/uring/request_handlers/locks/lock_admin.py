"""Lets operators inspect and break locks, semaphores and elections.

Each process that holds or waits for a lock has one key in the lock's queue, called its *turn*;
:mod:`uring.core.recipes.locks` defines the rules.  Locks have no common key prefix, so they are
discovered by listing leases.  Lock names here are those that clients use, without the internal
``CLIENT`` prefix.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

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
from uring.core.keyspace.limits import LEASES_SHOWN
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.ephemeral_keys import is_router_key, is_worker_key, purpose_of
from uring.core.recipes.locks import count_holders, is_in_queue, is_lock_key, key_range, split_limit
from uring.errors import NotFound
from uring.utils.batching import batched

SEARCH_QUERIES = 16
"""The maximum number of lease queries in one search for locks.

A search may need several queries, because the etcd engine returns only a few leases at a time.
"""
QUEUES_PER_READ = 100
"""The number of lock queues to read per request.  The reads must fit in one transaction."""
PAGE_KEYS = 1000
PAGE_BYTES = 256 << 10
FEW_TURNS = 500
"""Queues with more holders and waiters than this are processed in a thread, not in the reactor."""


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


def _is_turn(name: bytes, item: KeyValue) -> bool:
    """Return whether ``item`` is a key in the queue of the lock ``name``.

    A worker's key looks like a lock key, because both end with a lease ID.  Worker keys are
    excluded, so that breaking a lock never revokes a worker's lease.
    """
    is_worker = is_worker_key(item.key) or is_router_key(item.key, bool(item.lease))
    return is_in_queue(name, item.key, item.lease) and not is_worker


async def find_names(engine: Engine, after: int, stale: bool) -> tuple[set[bytes], int]:
    """Find lock names in one page of leases, starting after the lease ID ``after``.

    Return the names and the ``after`` value for the next page, which is 0 after the last page.
    """
    names = set[bytes]()
    left = LEASES_SHOWN
    for _ in range(SEARCH_QUERIES):
        (found,) = await read(engine, GetLeases(after, left), stale=stale)
        for holder in found.items:
            keys = await _keys_of(engine, holder, stale)
            locks = (key for key in keys if purpose_of(key, holder.lease.id) == "lock")
            names.update(key.rpartition(b"/")[0] for key in locks)
        after = found.last
        left -= len(found.items)
        if not (after and left):
            break
    return names, after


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
    for batch in batched(names, QUEUES_PER_READ):
        first_pages = await read(engine, *map(_page, batch), stale=stale)
        found = [
            await _read_rest(engine, name, page, stale)
            for name, page in zip(batch, first_pages, strict=True)
        ]
        is_large = sum(map(len, found)) > FEW_TURNS
        queues += await compute(engine, partial(_held_queues, batch, found), is_large)
    return queues


def _held_queues(names: Sequence[bytes], items: Sequence[list[KeyValue]]) -> list[Queue]:
    return [queue for queue in map(Queue.of, names, items) if queue.holders]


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
    for item in items:
        if item.lease in leases:
            await write(engine, Revoke(item.lease))
        else:  # A restored or imported key has no lease of its own to revoke, so delete the key.
            is_same = Compare(item.name, "create", "=", item.create_revision)
            await write(engine, Txn((is_same,), (DeleteRange(item.name),)))
    return Queue(name, holders, waiters)
