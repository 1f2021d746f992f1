"""The Range RPC.  A large range is read in pages at one revision, and sent as one response.

A gRPC message starts with its length, so the whole response must be built in memory before any of
it is sent.  To bound memory usage, large ranges are processed one at a time.
"""

from collections import deque
from contextlib import AsyncExitStack

from attrs import define
from google.protobuf.message import Message
from msgspec.structs import replace
from twisted.internet.defer import CancelledError

from uring.core.auth.permissions import ADMIN
from uring.core.engine.callbacks import IsWanted
from uring.core.engine.interface import Engine
from uring.core.engine.request_lock import RequestLock
from uring.core.engine.requests import read
from uring.core.etcd_protocol.messages import Code, RangeRequest, RangeResponse
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.records import SYSTEM
from uring.errors import Compacted
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.kv import check_size, range_response, size_of, to_kv, to_range
from uring.server.api.etcd.large_responses import LargeResponse
from uring.server.api.etcd.response_header import header

SMALL_BYTES = 1 << 20
"""The size above which a range counts as large.  Each connection sends only one large range at a
time."""
PAGE_BYTES = 4 << 20
"""The page size in bytes for reading a large range.  The node reads only one multi-page range at a
time, across all connections."""
RESPONSE_BYTES_MAX = 1 << 30
ATTEMPTS = 3
"""How many times to try reading a range if compaction keeps interrupting the read.  A request for a
specific revision is never retried."""
_LOCK = "the large ranges of etcd's clients"


async def read_range(
    engine: Engine, request: RangeRequest, is_wanted: IsWanted
) -> Message | LargeResponse | LargeRange:
    query = to_range(request)
    if query.key[:1] == SYSTEM:
        engine.require(ADMIN)
    # A sorted or filtered range can't be read in pages, so read all of its keys at once.
    if query.sort or any(query.create) or any(query.mod):
        (result,) = await read(engine, query, stale=request.serializable, is_wanted=is_wanted)
        check_size(result, query)
    else:
        query = replace(query, size=SMALL_BYTES, count_all=query.limit > 0)
        (result,) = await read(engine, query, stale=request.serializable, is_wanted=is_wanted)
        if result.more and len(result.items) != query.limit:
            return LargeRange(engine, query, request.serializable, result)
    return range_response(result, header(engine, None if query.revision else result.revision))


@define(eq=False)
class LargeRange:
    """A range that is too large for one read, and whose remaining pages are read on demand."""

    engine: Engine
    query: Range
    is_stale: bool
    first: RangeResult | None
    """The range's first page, if it has been read.  A caller can set this to None to free memory
    while it waits to send the range.  :meth:`read` then reads the first page again."""

    async def read(self, is_wanted: IsWanted) -> LargeResponse:
        """Read all pages and return the response.

        Raises CancelledError if ``is_wanted`` returns False, EtcdError if the range is too large
        for one response, or UringError if a read fails.
        """
        for _ in range(0 if self.query.revision else ATTEMPTS - 1):
            try:
                return await self._read_pages(is_wanted)
            except Compacted:
                continue
        return await self._read_pages(is_wanted)

    async def _read_pages(self, is_wanted: IsWanted) -> LargeResponse:
        query = self.query
        page = self.first
        self.first = None
        page = page or await self._read_page(query, is_wanted)
        revision = query.revision or page.revision
        count = page.count
        items = deque(page.items)
        size = size_of(page.items)
        async with AsyncExitStack() as stack:
            has_lock = False
            while page.more and len(items) != query.limit:
                if size > RESPONSE_BYTES_MAX:
                    why = "the range is too large for one response; read it in parts, with a limit"
                    raise EtcdError(Code.RESOURCE_EXHAUSTED, why)
                if size > PAGE_BYTES and not has_lock:
                    lock = self.engine.locks.setdefault(_LOCK, RequestLock())
                    await lock.acquire()
                    stack.push_async_exit(lock.__aexit__)
                    has_lock = True
                following = replace(
                    query,
                    key=items[-1].name + b"\0",
                    limit=query.limit and query.limit - len(items),
                    size=PAGE_BYTES,
                    count_all=False,
                    revision=revision,
                )
                page = await self._read_page(following, is_wanted)
                items += page.items
                size += size_of(page.items)
        fields = {
            "header": header(self.engine, None if query.revision else revision),
            # Use a generator, so that each key is freed as soon as it has been encoded.
            "kvs": (to_kv(items.popleft()) for _ in range(len(items))),
            "more": page.more,
            "count": count if query.limit else len(items),
        }
        return LargeResponse(RangeResponse, fields)

    async def _read_page(self, query: Range, is_wanted: IsWanted) -> RangeResult:
        if not is_wanted():
            raise CancelledError
        (page,) = await read(self.engine, query, stale=self.is_stale, is_wanted=is_wanted)
        return page
