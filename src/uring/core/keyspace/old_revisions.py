"""Shows keys as they were at an old revision, by undoing the later changes in the history."""

import heapq
from bisect import bisect_left
from collections.abc import Iterator
from itertools import filterfalse, takewhile
from operator import itemgetter

from attrs import frozen

from uring.core.keyspace import history
from uring.core.keyspace.commands import Range
from uring.core.keyspace.history_index import HistoryIndex
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.sorting import sorted_in_parts
from uring.core.keyspace.state import Readable

UNDONE_OVERHEAD = 128
VERSIONS_MAX = 4
"""How many versions of a key to follow backwards, with one seek each, before using the index."""


@frozen
class Undone:
    """The old values of the keys that have changed since an old revision."""

    records: dict[bytes, bytes | None]
    """Maps each changed key to its old record, or to None if the key did not exist."""
    names: list[bytes]
    """The names of the changed keys, in ascending order."""
    revision: int
    """The newest revision whose changes have been undone."""
    size: int
    """The estimated memory usage in bytes."""


class OldState:
    """A view of a key range at an old revision: the current keys with later changes undone."""

    def __init__(self, present: Readable, undone: Undone) -> None:
        self._present = present
        self._undone = undone.records
        self._names = undone.names

    def get(self, key: bytes) -> bytes | None:
        return self._undone[key] if key in self._undone else self._present.get(key)

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        present = self._present.iterate_keys(prefix, start, stop)
        undone = filter(self._undone.get, self._changed(prefix, start, stop))
        return heapq.merge(undone, filterfalse(self._undone.__contains__, present))

    def _changed(self, prefix: bytes, start: bytes, stop: bytes) -> Iterator[bytes]:
        begin = bisect_left(self._names, max(prefix, start))
        end = bisect_left(self._names, stop) if stop else len(self._names)
        names = map(self._names.__getitem__, range(begin, end))
        return takewhile(lambda name: name.startswith(prefix), names)

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        names = self._changed(prefix, start, stop)
        undone = ((name, self._undone[name]) for name in names)
        present = self._present.iterate(prefix, start, stop)
        others = (item for item in present if item[0] not in self._undone)
        for name, record in heapq.merge(undone, others, key=itemgetter(0)):
            if record is not None:
                yield name, record


def undo(state: Readable, index: HistoryIndex, query: Range, known: Undone | None = None) -> Undone:
    """Collect the old values of the keys in a range that have changed since ``query.revision``.

    The caller must first check with :func:`history.refusal` that the revision is readable.  To
    avoid scanning the same history again, pass an earlier result as ``known``.  That result must be
    for the same revision, and its key range must include the query's range.
    """
    known = known or Undone({}, [], query.revision, 0)
    added = dict[bytes, bytes | None]()
    if query.end:
        for change in index.changes(state, known.revision, query.key, query.end):
            if change.name not in added and change.name not in known.records:
                added[change.name] = change.old or None
    else:
        added[query.key] = _record_at(state, index, query.key, query.revision)
    newest = max(known.revision, history.present(state)[0])
    if not added:
        return Undone(known.records, known.names, newest, known.size)
    size = known.size + sum(len(it) + len(added[it] or b"") + UNDONE_OVERHEAD for it in added)
    return Undone(known.records | added, sorted_in_parts([*known.names, *added]), newest, size)


def _record_at(state: Readable, index: HistoryIndex, name: bytes, revision: int) -> bytes | None:
    """Return the record that one key had at ``revision``, or None if it did not exist."""
    current = record = state.get(name)
    for _ in range(VERSIONS_MAX):
        if not record:  # nothing leads from a missing key to its deletion
            break
        changed_at = KeyValue(name, record).mod_revision
        if changed_at <= revision:
            return record
        record = history.record_before(state, name, changed_at)
    change = next(index.changes(state, revision, name, name + b"\0"), None)
    return current if change is None else change.old or None
