"""The client's implementation of the store through which jobs are selected and changed."""

from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from attrs import frozen

from uring.client.calls.keys import KeyCalls, raw_txn, tries_of
from uring.client.results import Item, cursor_after, parse_txn
from uring.client.transport.json_text import encode_trusted
from uring.core.recipes.jobs.timer_store import SCANNED_MAX, Scan, Scanned, Versioned
from uring.core.recipes.transactions import compare, delete_op, get_op, put_op
from uring.utils.runtime.base import Runtime, Task

BULK_WINDOW = 8
"""The number of transactions that a bulk change sends concurrently."""


def as_operations(changes: Mapping[str, str | None]) -> list[dict[str, Any]]:
    return [delete_op(key) if it is None else put_op(key, it) for key, it in changes.items()]


@frozen
class ClientStore:
    calls: KeyCalls
    runtime: Runtime

    async def scan(self, scans: Sequence[Scan]) -> list[Scanned]:
        found = []
        revision = 0
        for each in scans:
            limit = each.limit or SCANNED_MAX
            page = await self.calls.page(each.prefix, cursor_after(each.after), limit, revision)
            revision = revision or page.revision
            end = None if page.cursor is None else page.items[-1].key
            found.append(Scanned(_by_key(page.items), end))
        return found

    async def get(self, keys: Sequence[str]) -> dict[str, Versioned]:
        done = await self.calls.txn(then=list(map(get_op, keys)), repeatable=True)
        return _by_key(filter(None, done.results))

    async def commit(self, expected: Mapping[str, int], changes: Mapping[str, str | None]) -> bool:
        conditions = [compare(key, "revision", each) for key, each in expected.items()]
        done = await raw_txn(
            self.calls, conditions, as_operations(changes), (), encode=encode_trusted
        )
        return parse_txn(done).succeeded

    def tries(self, subject: str) -> Iterator[ClientStore]:
        return (ClientStore(calls, self.runtime) for calls in tries_of(self.calls, subject))

    async def map[T](self, work: Callable[[Any], Awaitable[T]], parts: Sequence[Any]) -> list[T]:
        results = []
        running: deque[Task[T]] = deque()
        try:
            for part in parts:
                if len(running) == BULK_WINDOW:
                    results.append(await running.popleft().join())
                running.append(self.runtime.start(work(part)))
            while running:
                results.append(await running.popleft().join())
        finally:
            for task in running:
                task.cancel()
        return results


def _by_key(items: Iterable[Item]) -> dict[str, Versioned]:
    return {item.key: Versioned(item.value, item.revision, item.lease) for item in items}
