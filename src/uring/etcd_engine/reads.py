"""Reads of keys.  Their results are passed on only if the tokens of that revision allow them."""

from __future__ import annotations

from collections.abc import Sequence

from attrs import define
from msgspec.structs import replace

from uring.etcd_engine import paging
from uring.etcd_engine.cluster import Cluster, Permit
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.health import Health
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import Compare, DeleteRange, Range, RangeResult, Txn, TxnResult
from uring.keyspace.keys import AUTH

PAGED_ATTEMPTS = 5
"""How often a read of several pages begins, if etcd compacts its revision in between."""
_THROUGH_THE_LOG = (DeleteRange(AUTH + b"\0"),)
"""A key that never exists.  A transaction with this in a branch counts as a write."""


@define(eq=False)
class Reads:
    """All methods raise Refusal and UringError."""

    _cluster: Cluster
    health: Health

    async def range(
        self, query: Range, permit: Permit | None = None, is_stale: bool = False
    ) -> RangeResult:
        """Return the keys of any range."""
        if not paging.is_paged(query):
            return await self._part(query, permit, is_stale)
        attempts = 1 if query.revision else PAGED_ATTEMPTS
        while True:
            try:
                return await paging.read(query, lambda part: self._part(part, permit))
            except Refusal as refusal:
                attempts -= 1
                if not attempts or not refusal.says(errors.COMPACTED):
                    raise

    async def _part(
        self, query: Range, permit: Permit | None, is_stale: bool = False
    ) -> RangeResult:
        cluster = self._cluster
        known, request = cluster.header.revision, cluster.names.range(query, is_stale)
        try:
            response = await cluster.channel.call(methods.RANGE, request)
        except Refusal as refusal:
            if not (is_stale and refusal.says(errors.FUTURE_REVISION)):
                raise
            return await self._part(query, permit)
        revision = cluster.note(response)
        if is_stale and revision < known:
            # As on a node, a stale read is never older than what this process has shown before.
            return await self._part(query, permit)
        await self._check(permit, revision)
        return cluster.names.range_result(query, response, revision)

    async def ranges(
        self, queries: Sequence[Range], permit: Permit | None
    ) -> Sequence[RangeResult]:
        """Return the keys of several ranges without pages, all at the same revision."""
        return (await self.txn(Txn((), tuple(queries)), permit)).results  # type: ignore[return-value]

    async def txn(self, txn: Txn, permit: Permit | None) -> TxnResult:
        """Return the result of a transaction that only reads."""
        cluster = self._cluster
        request = cluster.names.txn(txn)
        harmless = self._harmless(request)
        try:
            response = await cluster.channel.call(methods.READING_TXN, harmless)
        except Refusal as refusal:
            if harmless is request or refusal.says(errors.COMPACTED, errors.FUTURE_REVISION):
                raise
            # The added write may be the reason, for example because the user can only read.
            response = await cluster.channel.call(methods.READING_TXN, request)
        revision = cluster.note(response)
        await self._check(permit, revision)
        return cluster.names.txn_result(txn, response, revision)

    def _harmless(self, request: m.TxnRequest) -> m.TxnRequest:
        """Return a transaction that does the same, and cannot crash the member.

        etcd 3.5.0 to 3.5.4 panic if a client disconnects during a transaction that only reads.
        """
        if not self.health.crashes_on_cancel:
            return request
        write = tuple(map(self._cluster.names.op, _THROUGH_THE_LOG))
        return replace(request, failure=request.failure + write)

    async def holds(self, compare: Compare, permit: Permit) -> TxnResult | None:
        """Return the result of a transaction that only has a comparison, if that holds."""
        found = await self._part(Range(compare.key, keys_only=True), permit)
        created = found.items[0].create_revision if found.items else 0
        return TxnResult(found.revision, True, ()) if created == compare.operand else None

    async def _check(self, permit: Permit | None, revision: int) -> None:
        """Raise UringError if the tokens at ``revision``, or newer ones, forbid the requests."""
        if permit is None or permit.check is None:
            return
        cluster = self._cluster
        if cluster.tokens_valid_at < revision:
            await cluster.read_tokens(is_stale=True)
        if cluster.tokens_valid_at < revision:  # another member has answered
            await cluster.catch_up()
        permit.renew()
