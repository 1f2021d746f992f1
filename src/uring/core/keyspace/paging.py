"""A cache of cursors, which speeds up paginated reads and recurring counts.

Each page of a range needs two expensive results.  The etcd API reports the number of remaining keys
with every page, and reading at an old revision requires undoing all later changes.  Computing both
from scratch for each page would take quadratic time, so a cursor saves them for the next page.
Cursors also help with metrics, which regularly count large ranges in which few keys have changed.
"""

import sys
from collections import deque
from contextlib import AbstractContextManager, nullcontext
from itertools import islice

from attrs import define, field, frozen
from msgspec.structs import replace

from uring.core.keyspace import history, keys
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.history_index import HistoryIndex
from uring.core.keyspace.old_revisions import OldState, Undone, undo
from uring.core.keyspace.state import Readable

CURSORS_MAX = 256
CURSORS_BYTES = 32 << 20
"""The memory limit, in bytes, for the old values held by all cursors together.  The newest cursor
may exceed the limit, up to twice this size."""
KEPT_COUNT_MIN = 1000
"""A range's key count is cached only if it is at least this large.  Smaller ranges are cheap to
count again, and caching them would evict more useful cursors."""


@frozen
class _Cursor:
    revision: int
    remaining: int | None
    """The number of keys in the rest of the range at ``revision``, or None if not counted."""
    undone: Undone | None


def is_page(query: Range) -> bool:
    """Return whether ``query`` can be paginated by continuing after the last key it returns."""
    is_plain = not (query.sort or query.delimiter or any(query.create) or any(query.mod))
    return is_plain and bool(query.end) and not query.count_only


def is_count(query: Range) -> bool:
    return query.count_only and bool(query.end) and not query.delimiter


@define(eq=False)
class Cursors:
    """A cursor cache for one cluster's state.  Only a count with a limit depends on it."""

    _lock: AbstractContextManager[object] = field(factory=nullcontext)
    """Guards ``_cursors``.  Pass a real lock if several threads share the cache."""
    _cursors: dict[tuple[bytes, bytes, int], _Cursor] = field(factory=dict, init=False)
    """Maps (start key, end key, revision) to a cursor, oldest first."""
    index: HistoryIndex = field(init=False)

    def __attrs_post_init__(self) -> None:
        self.index = HistoryIndex(self._lock)

    def read(self, state: Readable, query: Range, present: int) -> RangeResult:
        """Return a page of keys.  ``present`` is the current revision of ``state``.

        The caller must have checked that the query's revision is readable.
        """
        revision = query.revision or present
        cursor = self._find(query, revision)
        source = state
        undone = None
        if revision < present:
            known = cursor.undone if cursor and cursor.revision == revision else None
            undone = undo(state, self.index, query, known)
            source = OldState(state, undone)
        count = _count(state, query, revision, cursor) if query.count_all else None
        if count is None:
            page = keys.read(source, query, revision)
        else:
            page = replace(
                keys.read(source, replace(query, count_all=False), revision), count=count
            )
        is_first = cursor is None or cursor.revision != revision
        if is_first and query.count_all and page.count >= KEPT_COUNT_MIN:
            # The next listing of this range begins with the same page.
            self._keep((query.key, query.end, revision), _Cursor(revision, page.count, None))
        if page.more and (query.count_all or undone):
            remaining = page.count - len(page.items) if query.count_all else None
            rest = page.items[-1].name + b"\0", query.end, revision
            self._keep(rest, _Cursor(revision, remaining, undone))
        return page

    def count(self, state: Readable, query: Range, present: int) -> RangeResult:
        """Count the keys in a range, scanning only the part that no cached count covers."""
        limit = sys.maxsize if query.count_all or not query.limit else query.limit
        start, count = self._counted_part(state, query, present, limit)
        names = state.iterate_keys(start[:1], start, query.end) if start < query.end else iter(())
        last = deque(enumerate(islice(names, limit), 1), maxlen=1)
        count += last[0][0] if last else 0
        following = next(names, None)
        if count >= KEPT_COUNT_MIN:
            self._keep((query.key, following or query.end, present), _Cursor(present, count, None))
        return RangeResult(present, (), count, following is not None)

    def _counted_part(
        self, state: Readable, query: Range, present: int, limit: int
    ) -> tuple[bytes, int]:
        """Return the end and the current count of the longest cached part of the range."""
        earliest = max(history.oldest(state), present - limit)
        with self._lock:
            ends = [
                end
                for (start, end, revision), cursor in self._cursors.items()
                if start == query.key < end <= query.end
                if max(earliest, present - (cursor.remaining or 0)) <= revision <= present
            ]
        covered = replace(query, end=max(ends, default=query.key))
        known = _count(state, covered, present, self._find(covered, present))
        return (query.key, 0) if known is None else (covered.end, known)

    def _find(self, query: Range, revision: int) -> _Cursor | None:
        """Return the newest cursor for exactly this range that is no newer than ``revision``."""
        with self._lock:
            found = [
                cursor
                for (start, end, _), cursor in self._cursors.items()
                if start == query.key and end == query.end and cursor.revision <= revision
            ]
        return max(found, key=lambda cursor: cursor.revision, default=None)

    def _keep(self, rest: tuple[bytes, bytes, int], cursor: _Cursor) -> None:
        if _size_of(cursor) > 2 * CURSORS_BYTES:
            cursor = _Cursor(cursor.revision, cursor.remaining, None)
        with self._lock:
            cursors = self._cursors
            cursors.pop(rest, None)
            size = _size_of(cursor) + sum(map(_size_of, cursors.values()))
            while cursors and (size > CURSORS_BYTES or len(cursors) >= CURSORS_MAX):
                size -= _size_of(cursors.pop(next(iter(cursors))))
            cursors[rest] = cursor

    def clear(self) -> None:
        self.index.clear()
        with self._lock:
            self._cursors.clear()


def _size_of(cursor: _Cursor) -> int:
    return 0 if cursor.undone is None else cursor.undone.size


def _count(state: Readable, query: Range, revision: int, cursor: _Cursor | None) -> int | None:
    """Return the number of keys in a range, by updating the cursor's count from the history.

    Return None if that is impossible, or if scanning the range would be faster.
    """
    if cursor is None or cursor.remaining is None:
        return None
    count = cursor.remaining
    if cursor.revision == revision:
        return count
    if cursor.revision < history.oldest(state) or revision - cursor.revision > count:
        return None
    for change in history.changes_after(state, cursor.revision):
        if change.revision > revision:
            break
        if query.key <= change.name < query.end:
            count += bool(change.new) - bool(change.old)
    return count
