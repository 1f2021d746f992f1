"""The node's implementation of the store through which jobs are selected and changed."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from attrs import frozen
from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import ATTEMPTS, read, write
from uring.core.keyspace.commands import Compare, DeleteRange, Put, Range, RangeResult, Txn
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.jobs.timer_store import SCANNED_MAX, Scan, Scanned, Versioned
from uring.errors import Overloaded
from uring.request_handlers.arguments import PAGE_BYTES
from uring.request_handlers.kv import comparison_failed


@frozen
class EngineStore:
    engine: Engine
    is_stale: bool = False
    fence: tuple[Compare, ...] = ()
    """The caller's comparisons.  If one fails, a commit raises PreconditionFailed."""

    async def scan(self, scans: Sequence[Scan]) -> list[Scanned]:
        results = await read(self.engine, *map(_range, scans), stale=self.is_stale)
        return list(map(_scanned, results))

    async def get(self, keys: Sequence[str]) -> dict[str, Versioned]:
        results = await read(self.engine, *(Range(_key(key)) for key in keys), stale=self.is_stale)
        return _by_key(item for each in results for item in each.items)

    async def commit(self, expected: Mapping[str, int], changes: Mapping[str, str | None]) -> bool:
        compares = tuple(Compare(_key(key), "mod", "=", each) for key, each in expected.items())
        operations = tuple(
            DeleteRange(_key(key)) if value is None else Put(_key(key), value.encode())
            for key, value in changes.items()
        )
        if not self.fence:
            (result,) = await write(self.engine, Txn(compares, operations))
            return bool(result.succeeded)
        # The fence cannot wrap the transaction, whose success finishes an idempotent request.  For
        # the same reason, it needs an operation.
        something = (Range(compares[0].key, count_only=True),)
        txn = Txn((*self.fence, *compares), operations or something, (Txn(self.fence, something),))
        (result,) = await write(self.engine, txn)
        if not result.succeeded and not result.results[0].succeeded:
            raise comparison_failed()
        return bool(result.succeeded)

    def tries(self, subject: str) -> Iterator[EngineStore]:
        yield from [self] * ATTEMPTS
        raise Overloaded(f"{subject} is changing too often; try again later")

    async def map[T](self, work: Callable[[Any], Awaitable[T]], parts: Sequence[Any]) -> list[T]:
        # Of concurrent writes with the request's idempotency key, only one would be applied.
        return [await work(part) for part in parts]


def name_in_cursor(cursor: str) -> str:
    return bytes.fromhex(cursor).decode(errors="surrogateescape")


def cursor_for(name: str | None) -> str | None:
    return None if name is None else name.encode(errors="surrogateescape").hex()


def _key(key: str) -> bytes:
    return CLIENT + key.encode(errors="surrogateescape")


def _range(scan: Scan) -> Range:
    is_brief = not scan.needs_values
    limit = scan.limit or SCANNED_MAX
    query = prefix_range(scan.prefix, limit=limit, size=PAGE_BYTES, keys_only=is_brief)
    return replace(query, key=min(max(query.key, _key(scan.after) + b"\0"), query.end))


def _scanned(result: RangeResult) -> Scanned:
    end = result.items[-1].key.decode(errors="surrogateescape") if result.more else None
    return Scanned(_by_key(result.items), end)


def _by_key(items: Iterable[KeyValue]) -> dict[str, Versioned]:
    found = {}
    for item in items:
        with suppress(UnicodeError):  # Skip keys that uring did not write.
            found[item.key.decode()] = Versioned(item.value, item.mod_revision, item.lease)
    return found
