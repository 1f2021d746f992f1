"""Ranges that etcd cannot read at once: with a maximum size, or with folders instead of keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

from attrs import define, field

from uring.keyspace.commands import Range, RangeResult
from uring.keyspace.keys import after
from uring.keyspace.limits import RANGE_BYTES_MAX
from uring.keyspace.records import KeyValue

FIRST_KEYS, PAGE_KEYS = 16, 250
"""The number of keys that are read first, and later at most."""
PAGE_BYTES = 1 << 20
"""The size of the other parts if their values are as large as those before.  etcd itself can only
limit the number of keys, and many large values would not arrive in time."""

ReadPart: TypeAlias = Callable[[Range], Awaitable[RangeResult]]


def is_paged(query: Range) -> bool:
    return bool(query.end and (query.size or query.delimiter))


async def read(query: Range, read_part: ReadPart) -> RangeResult:
    """Return the result of ``query``, all at the same revision."""
    if not is_paged(query):
        return await read_part(query)
    page, start, revision, count = _Page(query), query.key, query.revision, FIRST_KEYS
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
