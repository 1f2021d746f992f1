"""Reads of keys.  Their results are passed on only if the tokens of that revision allow them."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

from attrs import define, field
from msgspec.structs import replace

from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Compare, DeleteRange, Range, RangeResult, Txn, TxnResult
from uring.core.keyspace.keys import AUTH, after
from uring.core.keyspace.limits import RANGE_BYTES_MAX
from uring.core.keyspace.records import KeyValue
from uring.etcd_engine.cluster import Cluster, Permit
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.health import Health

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
        if not is_paged(query):
            return await self._part(query, permit, is_stale)
        attempts = 1 if query.revision else PAGED_ATTEMPTS
        while True:
            try:
                return await read_paged(query, lambda part: self._part(part, permit))
            except Refusal as refusal:
                attempts -= 1
                if not attempts or not refusal.says(errors.COMPACTED):
                    raise

    async def _part(
        self, query: Range, permit: Permit | None, is_stale: bool = False
    ) -> RangeResult:
        cluster = self._cluster
        known = cluster.header.revision
        request = cluster.names.range(query, is_stale)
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


# -- paging: etcd cannot limit the size of a range, nor list folders -------------------------------

FIRST_KEYS, PAGE_KEYS = 16, 250
"""The number of keys that are read first, and later at most."""
PAGE_BYTES = 1 << 20
"""The size of the other parts if their values are as large as those before.  etcd itself can only
limit the number of keys, and many large values would not arrive in time."""

ReadPart: TypeAlias = Callable[[Range], Awaitable[RangeResult]]


def is_paged(query: Range) -> bool:
    return bool(query.end and (query.size or query.delimiter))


async def read_paged(query: Range, read_part: ReadPart) -> RangeResult:
    """Return the result of ``query``, all at the same revision."""
    if not is_paged(query):
        return await read_part(query)
    page = _Page(query)
    start = query.key
    revision = query.revision
    count = FIRST_KEYS
    while True:
        part = await read_part(Range(start, query.end, count, revision=revision))
        revision = revision or part.revision
        start = page.add(part.items)
        if page.is_full or not part.more or start >= query.end:
            result = page.items, page.count, page.is_full, page.folders
            return RangeResult(revision, tuple(result[0]), *result[1:3], tuple(result[3]))
        size = sum(len(item.record) for item in part.items)
        count = min(PAGE_KEYS, PAGE_BYTES * len(part.items) // size + 1)


@define
class _Page:
    """The keys and folders of the result so far."""

    query: Range
    items: list[KeyValue] = field(factory=list, init=False)
    folders: list[bytes] = field(factory=list, init=False)
    is_full: bool = field(default=False, init=False)
    """Whether there are more keys than the result can have."""
    _left: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._left = self.query.size or RANGE_BYTES_MAX

    @property
    def count(self) -> int:
        return len(self.items) + len(self.folders)

    def add(self, items: Sequence[KeyValue]) -> bytes:
        """Add keys until the page is full; return the name to continue from."""
        start = self.query.key
        for item in items:
            if item.name < start:
                continue  # it is in the last folder
            self._left -= len(item.name) + len(item.record)
            if self.count and (self.count == self.query.limit or self._left < 0):
                self.is_full = True
                break
            start = self._add(item)
        return start

    def _add(self, item: KeyValue) -> bytes:
        query = self.query
        end = item.name.find(query.delimiter, query.prefix) + 1 if query.delimiter else 0
        if not end:
            self.items.append(item)
            return item.name + b"\0"
        self.folders.append(item.name[:end])
        return after(item.name[:end])
