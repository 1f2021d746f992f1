"""Reads keys from etcd.

A result is returned only if the access tokens at its revision allow the read.
"""

from collections.abc import Awaitable, Callable, Sequence

from attrs import define, field

from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import Fields
from uring.core.keyspace.commands import Compare, DeleteRange, Range, RangeResult, Txn, TxnResult
from uring.core.keyspace.keys import AUTH, after
from uring.core.keyspace.limits import RANGE_BYTES_MAX
from uring.core.keyspace.records import KeyValue
from uring.etcd_engine.cluster import Cluster, Permit
from uring.etcd_engine.grpc import errors, methods
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.health import Health

PAGED_ATTEMPTS = 5
"""The maximum number of attempts at a paged read.

An attempt fails if etcd compacts the revision being read between two pages.
"""
_THROUGH_THE_LOG = (DeleteRange(AUTH + b"\0"),)
"""A delete of a key that never exists.  It changes nothing, but makes etcd handle a read-only
transaction as a write (see ``Reads._harmless``)."""


@define(eq=False)
class Reads:
    """Read operations.

    All methods raise Refusal if etcd rejects a request, and UringError if etcd cannot serve it.
    """

    _cluster: Cluster
    health: Health

    async def range(
        self, query: Range, permit: Permit | None = None, is_stale: bool = False
    ) -> RangeResult:
        """Read a range of keys, using several requests if it needs paging."""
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
            # This etcd member lags behind a revision that this process has already seen.  Even
            # stale reads must never go back in time, so retry with a linearizable read.
            return await self._part(query, permit)
        await self._check(permit, revision)
        return cluster.names.range_result(query, response, revision)

    async def ranges(
        self, queries: Sequence[Range], permit: Permit | None
    ) -> Sequence[RangeResult]:
        """Read several unpaged ranges in one transaction, so that they have the same revision."""
        return (await self.txn(Txn((), tuple(queries)), permit)).results  # type: ignore[return-value]

    async def txn(self, txn: Txn, permit: Permit | None) -> TxnResult:
        """Run a read-only transaction, and return its result."""
        cluster = self._cluster
        request = cluster.names.txn(txn)
        harmless = self._harmless(request)
        try:
            response = await cluster.channel.call(methods.READING_TXN, m.TxnRequest(**harmless))
        except Refusal as refusal:
            if harmless is request or refusal.says(errors.COMPACTED, errors.FUTURE_REVISION):
                raise
            # The no-op write may have caused the refusal, for example if the etcd user has
            # read-only access.  Retry without it.
            response = await cluster.channel.call(methods.READING_TXN, m.TxnRequest(**request))
        revision = cluster.note(response)
        await self._check(permit, revision)
        return cluster.names.txn_result(txn, response, revision)

    def _harmless(self, request: Fields) -> Fields:
        """Add a no-op write to a read-only transaction, if needed to work around an etcd bug.

        etcd 3.5.0 to 3.5.4 panic if a client disconnects during a read-only transaction.
        """
        if not self.health.crashes_on_cancel:
            return request
        write = map(self._cluster.names.op, _THROUGH_THE_LOG)
        return request | {"failure": [*request["failure"], *write]}

    async def holds(self, compare: Compare, permit: Permit) -> TxnResult | None:
        """Evaluate a comparison of a key's create revision by reading the key.

        If the comparison holds, return the result of a successful, empty transaction.  Otherwise
        return None.
        """
        found = await self._part(Range(compare.key, keys_only=True), permit)
        created = found.items[0].create_revision if found.items else 0
        return TxnResult(found.revision, True, ()) if created == compare.operand else None

    async def _check(self, permit: Permit | None, revision: int) -> None:
        """Raise UringError if the access tokens forbid a read that was served at ``revision``.

        The cached tokens are reloaded first if they may be older than ``revision``.
        """
        if permit is None or permit.check is None:
            return
        cluster = self._cluster
        if cluster.tokens_valid_at < revision:
            await cluster.read_tokens(is_stale=True)
        # If the tokens are still too old, the stale read went to a lagging member.  Read them
        # again, with a linearizable read.
        if cluster.tokens_valid_at < revision:
            await cluster.catch_up()
        permit.renew()


# -- paging: etcd cannot limit the size of a range, nor list folders -------------------------------

FIRST_KEYS = 16
"""The number of keys that a paged read requests for its first page."""
PAGE_KEYS = 250
"""The maximum number of keys that a paged read requests for later pages."""
PAGE_BYTES = 1 << 20
"""The target size of one response in a paged read, in bytes.

A very large response would time out.  etcd can limit a response only by its number of keys, so that
limit is estimated from the size of the previous response.
"""

type ReadPart = Callable[[Range], Awaitable[RangeResult]]


def is_paged(query: Range) -> bool:
    return bool(query.end and (query.size or query.delimiter))


async def read_paged(query: Range, read_part: ReadPart) -> RangeResult:
    """Run ``query`` as a series of ``read_part`` calls that all read the same revision."""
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
    """Accumulates the keys and folders of a paged read."""

    query: Range
    items: list[KeyValue] = field(factory=list, init=False)
    folders: list[bytes] = field(factory=list, init=False)
    is_full: bool = field(default=False, init=False)
    """Whether the query's count or size limit was reached while more keys remained."""
    _left: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._left = self.query.size or RANGE_BYTES_MAX

    @property
    def count(self) -> int:
        return len(self.items) + len(self.folders)

    def add(self, items: Sequence[KeyValue]) -> bytes:
        """Add keys until the page is full, and return the name at which to continue reading."""
        start = self.query.key
        for item in items:
            if item.name < start:
                continue  # Skip keys under a common prefix (a folder) that is already listed.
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
