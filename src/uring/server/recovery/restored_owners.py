"""Invalidates the lock holders and workers in a restored or recovered state.

A restored state can be out of date: it may list a process as the owner of a lock or partition that
the process has since lost.  If that process is still running, it would become the owner again, with
a stale fencing token.  To prevent this, the owners' leases are revoked.

However, a process may not notice the revocation until its lease's TTL has passed.  Each lease is
therefore replaced by a placeholder lease with the same TTL, which no client knows or renews.  The
keys attached to the placeholder keep other processes waiting until it expires.
"""

from collections.abc import Iterator
from itertools import groupby

import msgspec
from attrs import define, field

from uring.core.keyspace import keys, leases
from uring.core.keyspace.commands import Grant, Lease, Put
from uring.core.keyspace.keys import Batch, after
from uring.core.keyspace.limits import LEASES_MAX
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.keyspace.state import Readable, Transaction
from uring.core.keyspace.state_machine import RULES
from uring.core.keyspace.work_budget import Work
from uring.core.partitions.model import (
    PREFIX,
    Ownership,
    Partitions,
    Stopped,
    load,
    name_of,
    stored,
)
from uring.core.recipes import routers
from uring.core.recipes.ephemeral_keys import claims_of, is_router_key, is_running, is_worker_key
from uring.core.recipes.jobs.timers import ClaimInfo, TimerKeys
from uring.core.recipes.locks import is_in_queue, is_lock_key, lock_key
from uring.core.recipes.partitions import kind_of


def replace_owners(state: Readable, transaction: Transaction, revision: int) -> int:
    """Replace each owner's lease with a placeholder lease, and return the last revision used.

    The changes use the revisions after ``revision``.  They aren't recorded in the change history,
    so the caller must advance the revision counter past them.
    """
    replacement = _Replacement(transaction, Batch(revision, RULES, Work()))
    partitions = list(_all_partitions(state))
    items = list[KeyValue]()
    for lease in leases.list_all(state, 0, LEASES_MAX):
        names = leases.keys_of(state, lease.id)
        if lease.alive and any(_stands_for_holder(state, name, lease.id) for name in names):
            attached = [KeyValue(name, state.get(name) or b"") for name in names]
            replacement.replace_lease(lease, attached)
            items += attached
    # Recreate the keys in their original order, because creation order determines who holds a lock.
    for item in sorted(items, key=lambda each: each.create_revision):
        replacement.store_again(item)
    for prefix in dict.fromkeys(filter(None, (claims_of(item.key) for item in items))):
        for name, record in list(keys.iterate(state, CLIENT + prefix, after(CLIENT + prefix))):
            replacement.claim_again(KeyValue(name, record))
    for found in partitions:
        replacement.reserve_partitions(found)
    return replacement.batch.revision


def _stands_for_holder(state: Readable, name: bytes, lease: int) -> bool:
    """Return whether the key ``name`` represents a running process that renews ``lease``."""
    key = name[1:]
    if name[:1] != CLIENT:
        return False
    if is_router_key(key, is_leased=True):
        # A lease that has neither a worker nor a lock is an application's.
        return is_lock_key(key, lease) or _is_router_worker(KeyValue(name, state.get(name) or b""))
    # A key under stopped/ belongs to a worker that has exited, so nothing renews its lease.
    return is_running(key, lease) and kind_of(key) != "stopped"


def _is_router_worker(item: KeyValue) -> bool:
    """Return whether a leased key is a router's worker, or one that a restore has emptied."""
    if routers.kind_of(item.key, is_leased=True) != "worker":
        return False
    return not item.value or routers.Worker.of(item) is not None


def _all_partitions(state: Readable) -> Iterator[Partitions]:
    items = (KeyValue(*each) for each in keys.iterate(state, PREFIX, after(PREFIX)))
    for name, each in groupby(items, lambda item: name_of(item.name)):
        yield load(name, each)


@define
class _Replacement:
    _transaction: Transaction
    batch: Batch
    _new_leases: dict[int, int] = field(factory=dict, init=False)

    def replace_lease(self, lease: Lease, attached: list[KeyValue]) -> None:
        keys.delete_all(self._transaction, attached, self.batch)
        leases.end(self._transaction, lease, self.batch.revision)
        granted = leases.grant(self._transaction, Grant(lease.ttl_ms))
        # The old lease had the same TTL, so the grant can't fail.
        assert isinstance(granted, Lease), granted
        self._new_leases[lease.id] = granted.id

    def store_again(self, item: KeyValue) -> None:
        """Move a key from a revoked lease to that lease's replacement.

        Rewriting the key gives it a new fencing token.
        """
        lease = self._new_leases[item.lease]
        if is_worker_key(item.key):
            return
        if is_router_key(item.key, is_leased=True):
            # Without a value, a worker's key cannot be taken for a running worker.
            self._put(item.name, b"" if _is_router_worker(item) else item.value, lease)
            return
        self._put(item.name, item.value, lease)
        name = item.key.rpartition(b"/")[0]
        if is_lock_key(item.key, item.lease) and not is_in_queue(name, item.key, lease):
            # This lock is held by an etcd client. uring's clients ignore such a key unless its name
            # contains the ID of the lease it is attached to.  After the move to the placeholder
            # lease, the name no longer matches, so add a second key whose name does.
            self._put(CLIENT + lock_key(name, lease), item.value, lease)

    def claim_again(self, item: KeyValue) -> None:
        """Recreate a worker's claim on a timer, so that the claim's old fencing token is rejected.

        A claim is only valid if it is newer than its worker's key, so call this after that key has
        been recreated.  If the claim occupies a concurrency slot, the slot's key is recreated too,
        because it must have the same revision as the claim.
        """
        if (claim := ClaimInfo.decode(item.value)) is None:
            return
        self._delete(item.name)
        set_name = item.key.split(b"/")[1].decode(errors="replace")
        if (slot := TimerKeys(set_name).slot_key(claim)) is not None:
            name = CLIENT + slot.encode()
            if (record := self._transaction.get(name)) is not None:
                self._delete(name)
                keys.put(self._transaction, Put(name, KeyValue(name, record).value), self.batch)
        self._put(item.name, item.value)

    def reserve_partitions(self, found: Partitions) -> None:
        """Keep each worker's partitions reserved for a grace period, as if the worker had stopped.

        A worker can end the grace period early, once it has finished its work, by deleting its key
        under ``stopped/``.
        """
        waiting: dict[int, int] = {}
        for each in found.owned:
            if each.worker in found.stopped and each.worker not in found.workers:
                continue  # This worker had already stopped permanently.
            self._delete(found.owner_key(each.worker, each.number))
            if found.is_served(each) and each.worker in self._new_leases:
                lease = waiting[each.worker] = self._new_leases[each.worker]
                ownership = msgspec.json.encode(Ownership(each.ownership.count))
                self._put(found.owner_key(lease, each.number), ownership)
        for worker, lease in waiting.items():
            stopped = msgspec.json.encode(Stopped(lease))
            self._put(stored(found.keys.former_worker(worker)), stopped, lease)

    def _put(self, name: bytes, value: bytes, lease: int = 0) -> None:
        keys.put(self._transaction, Put(name, value, lease), self.batch)
        self.batch.revision += 1

    def _delete(self, name: bytes) -> None:
        record = self._transaction.get(name)
        if record is not None:
            keys.delete_all(self._transaction, [KeyValue(name, record)], self.batch)
