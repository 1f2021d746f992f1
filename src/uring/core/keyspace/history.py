"""The history of all keys: the changes of each log entry, from which old revisions can be read.

The key of a record is ``c`` and its last revision.  Its value is the size of all records before it,
and the changes.  ``r`` holds the present revision and the size of all records.  ``f`` holds the
floor: the revision that the history was compacted to.  Older revisions are never shown, and each
node deletes their records when it has time.

A snapshot has only the newest records.  The node that receives it has ``h``: the oldest revision
that this node can read, if that is above the floor.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import filterfalse, takewhile
from operator import attrgetter, itemgetter

from attrs import frozen
from msgspec import Struct

from uring.core.keyspace.changes import Change, Event, LargeEncoding, decode, encode
from uring.core.keyspace.commands import Compact, CompactResult, Range, Refused
from uring.core.keyspace.sorting import sorted_in_parts
from uring.core.keyspace.state import Readable, Transaction

PRESENT = b"r"
_FLOOR = b"f"
_RECEIVED = b"h"
_RECORD = b"c"
ALL_RECORDS = _RECORD, b"d"
"""The first key and the end of the range of all records."""
_U64_BYTES = 8
RECORD_BYTES = 256 << 10
"""A record is read as a whole, so larger ones are split, but never within a revision."""
KEPT_SHARE = 7 / 8
"""The share of the limits that a compaction keeps, so that one is not needed at every change."""
UNDONE_OVERHEAD = 128
SNAPSHOT_BYTES = 64 << 20
PARTIAL_SNAPSHOTS_VERSION = 3
"""The size of the records in a snapshot, and the first cluster version in which it is limited."""


class Record(Struct, frozen=True, gc=False):
    """The changes of the revisions from ``first`` to ``last``, encoded."""

    first: int
    last: int
    changes: bytes | LargeEncoding


def present(state: Readable) -> tuple[int, int]:
    """Return the present revision, and the size of all records so far, deleted ones included.

    The revision of an empty state is 1.
    """
    record = state.get(PRESENT)
    if record is None:
        return 1, 0
    return int.from_bytes(record[:_U64_BYTES]), int.from_bytes(record[_U64_BYTES:])


def floor(state: Readable) -> int:
    """Return the oldest revision that can be read, 0 if there was no compaction."""
    return int.from_bytes(state.get(_FLOOR) or b"")


def oldest(state: Readable) -> int:
    """Return the oldest revision that this node can read.  No command may depend on it."""
    return max(floor(state), int.from_bytes(state.get(_RECEIVED) or b""))


def snapshot_part(state: Readable) -> tuple[tuple[bytes, bytes], dict[bytes, bytes | None]]:
    """Return the range of records that a snapshot leaves out, and the keys that it replaces.

    All nodes have the other records, so the result is the same on all of them.
    """
    newest, size = present(state)
    first = _first_after(state, range(oldest(state), newest), size - SNAPSHOT_BYTES)
    received = first.to_bytes(_U64_BYTES) if first > floor(state) else None
    return (_RECORD, _key(first)), {_RECEIVED: received}


def compacted_keys(state: Readable) -> tuple[bytes, bytes]:
    """Return the range of the records below the floor: its first key and its end.

    Each node deletes them at another time, so they are not part of the replicated state.
    """
    return _RECORD, _key(floor(state))


def _key(revision: int) -> bytes:
    return _RECORD + revision.to_bytes(_U64_BYTES)


# -- changes ---------------------------------------------------------------------------------------


def append(
    transaction: Transaction, revision: int, size: int, events: Sequence[Event]
) -> list[Record]:
    """Store the changes of one log entry, which lead to ``revision``, and return their records.

    ``size`` is that of all earlier records.
    """
    records: list[Record] = []
    size = _store(transaction, [event for event in events if type(event) is Change], size, records)
    _set_present(transaction, revision, size)
    return records


def _set_present(transaction: Transaction, revision: int, size: int) -> None:
    transaction.put(PRESENT, revision.to_bytes(_U64_BYTES) + size.to_bytes(_U64_BYTES))


def _store(
    transaction: Transaction, changes: list[Change], size: int, records: list[Record]
) -> int:
    """Store ``changes`` in records, add these to ``records``, and return the new size."""
    first = changes[0].revision
    last = changes[-1].revision
    head = size.to_bytes(_U64_BYTES)
    # Large values are counted first, so that they are not encoded again for each split.
    if sum([len(each.new) + len(each.old) for each in changes]) <= RECORD_BYTES:
        data = encode(changes)
        if first == last or len(data) <= RECORD_BYTES:
            transaction.append(_key(last), head + data)
            records.append(Record(first, last, data))
            return size + len(data)
    elif first == last:
        value = LargeEncoding.of(head, changes)
        transaction.append(_key(last), value)
        records.append(Record(first, last, value.without_head()))
        return size + len(value) - _U64_BYTES
    middle = bisect_right(changes, (first + last) // 2, key=attrgetter("revision"))
    size = _store(transaction, changes[:middle], size, records)
    return _store(transaction, changes[middle:], size, records)


def skip_revisions(transaction: Transaction, by: int) -> None:
    """Continue with a higher revision, and hide all earlier ones."""
    revision, size = present(transaction)
    _set_present(transaction, revision + by, size)
    transaction.put(_FLOOR, (revision + by).to_bytes(_U64_BYTES))


def read(state: Readable, revision: int, size: int) -> list[Change]:
    """Return the changes from ``revision`` on, until their records have ``size`` bytes together.

    The first record may begin with earlier revisions.  If ``revision`` was compacted, the result
    begins with a later one, or is empty.
    """
    found: list[Change] = []
    for _, record in state.iterate(_RECORD, _key(revision)):
        found += decode(record[_U64_BYTES:])
        size -= len(record)
        if size <= 0:
            break
    return found


def record_before(state: Readable, name: bytes, revision: int) -> bytes | None:
    """Return the record that a key had before its change at ``revision``.

    The record is empty if the key did not exist, and None if the change is not kept any more.
    """
    changes = (each for each in read(state, revision, 1) if each.revision == revision)
    return next((each.old for each in changes if each.name == name), None)


# -- compaction ------------------------------------------------------------------------------------


def compact(transaction: Transaction, command: Compact, revision: int) -> CompactResult | Refused:
    """Raise the floor; ``revision`` is the present one."""
    wrong = _refusal(floor(transaction), command.revision, revision)
    if wrong is None and command.revision == floor(transaction):
        wrong = Refused("compacted", f"the history was already compacted to {command.revision}")
    if wrong is not None:
        return wrong
    transaction.put(_FLOOR, command.revision.to_bytes(_U64_BYTES))
    return CompactResult(command.revision)


def refusal(state: Readable, revision: int, newest: int) -> Refused | None:
    """Return why ``revision`` cannot be read, or None; ``newest`` is the present one."""
    return _refusal(oldest(state), revision, newest)


def _refusal(oldest: int, revision: int, newest: int) -> Refused | None:
    if revision < oldest:
        return Refused(
            "compacted", f"revision {revision} was compacted; the oldest one is {oldest}"
        )
    if revision > newest:
        return Refused(
            "future_revision", f"revision {revision} does not exist yet; the newest is {newest}"
        )
    return None


def size_before(state: Readable, revision: int) -> int:
    """Return the size of the records before the one with ``revision``."""
    for _, record in state.iterate(_RECORD, _key(revision)):
        return int.from_bytes(record[:_U64_BYTES])
    return present(state)[1]


def _first_after(state: Readable, revisions: range, size: int) -> int:
    """Return the first revision after records of ``size`` bytes, or the end of ``revisions``."""
    if size_before(state, revisions.start) >= size:
        return revisions.start
    return revisions.start + bisect_left(revisions, size, key=partial(size_before, state))


def excess(state: Readable, revisions_max: int, bytes_max: int) -> int:
    """Return the revision to compact to; the floor if neither limit is exceeded."""
    newest, size = present(state)
    target = first = floor(state)
    if newest - first > revisions_max:
        target = newest - int(revisions_max * KEPT_SHARE)
    if size - size_before(state, first) > bytes_max:
        target = _first_after(state, range(target, newest), size - int(bytes_max * KEPT_SHARE))
    return target


# -- old revisions ---------------------------------------------------------------------------------


@frozen
class Undone:
    """The keys that were changed after an old revision."""

    records: dict[bytes, bytes | None]
    """Their old records."""
    names: list[bytes]
    """The same keys in ascending order."""
    revision: int
    """The last revision whose changes are undone."""
    size: int
    """The estimated memory in bytes."""


class OldState:
    """The keys of a range at an old revision: the present keys with all later changes undone."""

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


def changes_after(state: Readable, revision: int) -> Iterator[Change]:
    for _, record in state.iterate(_RECORD, _key(revision + 1)):
        changes = decode(record[_U64_BYTES:])
        yield from changes[bisect_right(changes, revision, key=attrgetter("revision")) :]


def undo(state: Readable, query: Range, known: Undone | None = None) -> Undone:
    """Undo the changes in the range of ``query`` that follow its revision; see :func:`refusal`.

    ``known`` is an earlier result for the same revision, and for a range that includes this one.
    """
    known = known or Undone({}, [], query.revision, 0)
    start = query.key
    end = query.end or query.key + b"\0"
    added = dict[bytes, bytes | None]()
    size = known.size
    newest = max(known.revision, present(state)[0])
    for change in changes_after(state, known.revision):
        name = change.name
        if start <= name < end and name not in added and name not in known.records:
            added[name] = change.old or None
            size += len(name) + len(change.old) + UNDONE_OVERHEAD
    if not added:
        return Undone(known.records, known.names, newest, size)
    return Undone(known.records | added, sorted_in_parts([*known.names, *added]), newest, size)
