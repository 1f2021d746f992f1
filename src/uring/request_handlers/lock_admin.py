"""The queues of locks, semaphores and elections, as an operator sees them and breaks them.

:mod:`uring.core.recipes.locks` has their rules.  Locks have no common prefix, so they are found
through their leases.  Names are given as clients see them, without their key space.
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
from uring.core.recipes.ephemeral_keys import is_worker_key, purpose_of
from uring.core.recipes.locks import count_holders, is_in_queue, is_lock_key, key_range, split_limit
from uring.errors import NotFound
from uring.utils.batching import batched

SEARCH_QUERIES = 16
"""The number of lists of leases in one search.  Those of etcd are short."""
QUEUES_PER_READ = 100
"""Fewer than the operations of a transaction."""
PAGE_KEYS = 1000
PAGE_BYTES = 256 << 10
FEW_TURNS = 500
"""More keys are sorted, or turned into JSON, in a thread."""


@frozen
class Turn:
    """The key of one process in a queue."""

    item: KeyValue
    limit: float
    """The greatest number of holders that it tolerates; infinite for a reader."""
    value: bytes
    """The value without the mark of the limit."""

    @classmethod
    def of(cls, item: KeyValue) -> Turn:
        return cls(item, *split_limit(item.value))

    @property
    def token(self) -> int:
        return self.item.create_revision


@frozen
class Queue:
    """The processes that hold a lock, and those that wait for it, in the order of arrival."""

    name: bytes
    holders: Sequence[Turn]
    waiters: Sequence[Turn]

    @classmethod
    def of(cls, name: bytes, items: Iterable[KeyValue]) -> Queue:
        """Return the queue in ``items``, which may include other keys."""
        own = (Turn.of(item) for item in items if _is_turn(name, item))
        turns = sorted(own, key=lambda turn: turn.token)
        held = count_holders(turn.limit for turn in turns)
        return cls(name, turns[:held], turns[held:])


def _is_turn(name: bytes, item: KeyValue) -> bool:
    """The key of a worker ends with its lease, too, but breaking a lock must not end a worker."""
    return is_in_queue(name, item.key, item.lease) and not is_worker_key(item.key)


async def find_names(engine: Engine, after: int, stale: bool) -> tuple[set[bytes], int]:
    """Return the locks of some leases above ``after``, and the last lease, 0 if none follows."""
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
    """Return the keys of a lease, of which a list has only the first ones."""
    names = [item.name for item in holder.items]
    lease = holder.lease.id
    is_worker = any(purpose_of(item.key, lease) == "worker" for item in holder.items)
    if holder.key_count > len(names) and not is_worker:
        ((_, names),) = await read(engine, GetLease(lease), stale=stale)
    return [name[1:] for name in names if name[:1] == CLIENT]


async def read_queues(engine: Engine, names: Sequence[bytes], stale: bool = False) -> list[Queue]:
    """Return the queues of those locks among ``names`` that somebody holds."""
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
    """Return the keys of the first ``page``, and those of the lock on the following pages."""
    items = list(page.items)
    while page.more:
        (page,) = await read(engine, _page(name, page.items[-1].name + b"\0"), stale=stale)
        items += [item for item in page.items if _is_turn(name, item)]
    return items


def _page(name: bytes, start: bytes = b"") -> Range:
    first, end = key_range(CLIENT + name)
    return Range(max(start, first), end, PAGE_KEYS, PAGE_BYTES)


async def break_lock(engine: Engine, name: bytes, token: int = 0) -> Queue:
    """End the turns of all holders, or only the one with ``token``; return what was removed.

    This revokes their leases, as if their processes had died.  A client of etcd or of the REST API
    would not notice that only its key is deleted.  Raises NotFound and other UringErrors.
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
    for lease in leases:  # if the caller may not end one of them, nothing is changed
        await read(engine, GetLease(lease))
    for item in items:
        if item.lease in leases:
            await write(engine, Revoke(item.lease))
        else:  # it was restored from a backup, or imported
            is_same = Compare(item.name, "create", "=", item.create_revision)
            await write(engine, Txn((is_same,), (DeleteRange(item.name),)))
    return Queue(name, holders, waiters)
