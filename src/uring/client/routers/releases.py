"""Deletes the records of keys that have ended.  A stop ends thousands, so they share requests."""

from collections.abc import Callable, Mapping
from typing import NamedTuple

from uring.client.calls.keys import KeyCalls
from uring.client.leases.renewal import HeldLease
from uring.client.routers.membership import Membership
from uring.core.recipes.transactions import compare, delete_op
from uring.errors import UringError
from uring.utils.runtime.base import Task

BATCH_MAX = 50
"""The most records that one request deletes. etcd allows 128 operations in a transaction."""
GATHER_SECONDS = 0.005


async def delete_records(calls: KeyCalls, revisions: Mapping[str, int]) -> bool:
    """Delete all of the records, or none if any has another revision."""
    conditions = [compare(record, "revision", revision) for record, revision in revisions.items()]
    return (await calls.txn(conditions, [*map(delete_op, revisions)])).succeeded


class _Batch(NamedTuple):
    lease: HeldLease
    revisions: dict[str, int]
    sending: Task[None]


class Releases:
    """Deletes the records of ended keys.  While a deletion is in flight, later ones are batched."""

    def __init__(self, membership: Membership, on_failure: Callable[[UringError], None]) -> None:
        self._membership = membership
        self._on_failure = on_failure
        self._in_flight = 0
        self._open: _Batch | None = None

    async def release(self, record: str, revision: int, lease: HeldLease) -> None:
        if not self._in_flight:
            await self._send({record: revision}, lease)
            return
        batch = self._open
        if batch is None or batch.lease is not lease or len(batch.revisions) >= BATCH_MAX:
            revisions: dict[str, int] = {}
            sending = self._membership.runtime.start(self._send_soon(revisions, lease))
            batch = _Batch(lease, revisions, sending)
            self._open = batch
        batch.revisions[record] = revision
        await batch.sending.wait()
        batch.sending.result()

    async def _send_soon(self, revisions: dict[str, int], lease: HeldLease) -> None:
        try:
            await self._membership.runtime.sleep(GATHER_SECONDS)
        finally:
            if self._open is not None and self._open.revisions is revisions:
                self._open = None
        await self._send(revisions, lease)

    async def _send(self, revisions: Mapping[str, int], lease: HeldLease) -> None:
        self._in_flight += 1
        try:
            if not await self._delete(revisions, lease) and len(revisions) > 1:
                for record, revision in revisions.items():
                    await self._delete({record: revision}, lease)
        except UringError as error:
            self._on_failure(error)
        finally:
            self._in_flight -= 1

    async def _delete(self, revisions: Mapping[str, int], lease: HeldLease) -> bool:
        if self._membership.held is not lease:  # the records end with the lease
            return True
        return await delete_records(self._membership.calls, revisions)
