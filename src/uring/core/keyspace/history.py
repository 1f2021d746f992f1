"""The change history, which serves lagging watches and reads at old revisions.

Each log entry's changes are stored in one or more history records.  The history uses these keys:

- ``c`` + the record's last revision: the total size of all earlier records, then the changes.
- ``r``: the current revision, and the total size of all records.
- ``f``: the *floor*, which is the revision that the history has been compacted to.  Older revisions
  are hidden immediately, and each node deletes their records in the background.
- ``h``: the oldest revision that this node can read, if that is above the floor.  A snapshot
  includes only the newest records, so a node that installed a snapshot may have less history than
  its peers.

The changes are the keys' old and new records in MessagePack.  ``f`` is absent until the first
compaction.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import partial
from operator import attrgetter

from msgspec import Struct

from uring.core.keyspace.changes import Change, Event, LargeEncoding, decode, encode
from uring.core.keyspace.commands import Compact, CompactResult, Refused
from uring.core.keyspace.state import Readable, Transaction

PRESENT = b"r"
_FLOOR = b"f"
_RECEIVED = b"h"
_RECORD = b"c"
ALL_RECORDS = _RECORD, b"d"
"""The start and end of the key range that contains all history records."""
_U64_BYTES = 8
RECORD_BYTES = 256 << 10
"""The size above which a history record is split.  A record is always read whole, so it should be
small.  The changes of a single revision are never split."""
KEPT_SHARE = 7 / 8
"""Compaction shrinks the history to this fraction of its limit, so that the next change does not
trigger another compaction."""
BLOCK_BYTES = 16 << 10
"""The records are grouped into *blocks*.  A block ends with the record that brings the history's
total size to a multiple of this size, or beyond it."""
SNAPSHOT_BYTES = 64 << 20
PARTIAL_SNAPSHOTS_VERSION = 3
"""The first cluster version in which a snapshot omits old history records, and includes only about
SNAPSHOT_BYTES of the newest records."""


class HistoryRecord(Struct, frozen=True, gc=False):
    """The encoded changes from revision ``first`` to revision ``last``, inclusive."""

    first: int
    last: int
    changes: bytes | LargeEncoding


def present(state: Readable) -> tuple[int, int]:
    """Return the current revision, and the total size of all history records ever written.

    An empty state has revision 1.
    """
    record = state.get(PRESENT)
    if record is None:
        return 1, 0
    return int.from_bytes(record[:_U64_BYTES]), int.from_bytes(record[_U64_BYTES:])


def floor(state: Readable) -> int:
    """Return the revision that the history was compacted to, or 0 if it was never compacted."""
    return int.from_bytes(state.get(_FLOOR) or b"")


def oldest(state: Readable) -> int:
    """Return the oldest revision that this node can read.

    The value differs between nodes, so it must never affect the outcome of a command.
    """
    return max(floor(state), int.from_bytes(state.get(_RECEIVED) or b""))


def snapshot_part(state: Readable) -> tuple[tuple[bytes, bytes], dict[bytes, bytes | None]]:
    """Return (key range to omit, keys to override) for trimming the history in a snapshot.

    The range holds the old history records.  The overrides are the bookkeeping values that match
    the trimmed history.  Every node has the newer records that remain, so the result is the same on
    all nodes.
    """
    newest, size = present(state)
    first = _first_after(state, range(oldest(state), newest), size - SNAPSHOT_BYTES)
    received = first.to_bytes(_U64_BYTES) if first > floor(state) else None
    return (_RECORD, _key(first)), {_RECEIVED: received}


def compacted_keys(state: Readable) -> tuple[bytes, bytes]:
    """Return the start and end of the key range that holds the compacted history records.

    Each node deletes these records at its own pace, so they are not part of the replicated state.
    """
    return _RECORD, _key(floor(state))


def _key(revision: int) -> bytes:
    return _RECORD + revision.to_bytes(_U64_BYTES)


# -- changes ---------------------------------------------------------------------------------------


def append(
    transaction: Transaction, revision: int, size: int, events: Sequence[Event]
) -> list[HistoryRecord]:
    """Add one log entry's changes to the history, and return the new history records.

    ``revision`` is stored as the current revision.  ``size`` is the total size of all earlier
    records.
    """
    records: list[HistoryRecord] = []
    size = _store(transaction, [event for event in events if type(event) is Change], size, records)
    _set_present(transaction, revision, size)
    return records


def _set_present(transaction: Transaction, revision: int, size: int) -> None:
    transaction.put(PRESENT, revision.to_bytes(_U64_BYTES) + size.to_bytes(_U64_BYTES))


def _store(
    transaction: Transaction, changes: list[Change], size: int, records: list[HistoryRecord]
) -> int:
    """Store ``changes`` in history records, splitting them if they exceed RECORD_BYTES.

    Append the new records to ``records``.  ``size`` is the history's total size so far; return the
    new total.
    """
    first = changes[0].revision
    last = changes[-1].revision
    head = size.to_bytes(_U64_BYTES)
    # Check the unencoded size first.  Otherwise, large values would be encoded only to be split,
    # and then encoded again for each half.
    if sum([len(each.new) + len(each.old) for each in changes]) <= RECORD_BYTES:
        data = encode(changes)
        if first == last or len(data) <= RECORD_BYTES:
            transaction.append(_key(last), head + data)
            records.append(HistoryRecord(first, last, data))
            return size + len(data)
    elif first == last:
        value = LargeEncoding.of(head, changes)
        transaction.append(_key(last), value)
        records.append(HistoryRecord(first, last, value.without_head()))
        return size + len(value) - _U64_BYTES
    middle = bisect_right(changes, (first + last) // 2, key=attrgetter("revision"))
    size = _store(transaction, changes[:middle], size, records)
    return _store(transaction, changes[middle:], size, records)


def skip_revisions(transaction: Transaction, by: int) -> None:
    """Increase the revision by ``by``, and make all earlier revisions unreadable."""
    revision, size = present(transaction)
    _set_present(transaction, revision + by, size)
    transaction.put(_FLOOR, (revision + by).to_bytes(_U64_BYTES))


def read(state: Readable, revision: int, size: int) -> list[Change]:
    """Return the changes starting at ``revision``, stopping after about ``size`` bytes.

    Records are returned whole, so the result may start with earlier revisions.  If ``revision`` has
    been compacted, the result starts at a later revision or is empty.
    """
    found: list[Change] = []
    for _, record in state.iterate(_RECORD, _key(revision)):
        found += decode(record[_U64_BYTES:])
        size -= len(record)
        if size <= 0:
            break
    return found


def changes_after(state: Readable, revision: int) -> Iterator[Change]:
    for _, record in state.iterate(_RECORD, _key(revision + 1)):
        changes = decode(record[_U64_BYTES:])
        yield from changes[bisect_right(changes, revision, key=attrgetter("revision")) :]


def rest_of_block(state: Readable, revision: int) -> tuple[list[Change], bool]:
    """Return the changes after ``revision`` up to the end of a block, and whether it has ended."""
    found: list[Change] = []
    has_ended = False
    for _, record in state.iterate(_RECORD, _key(revision + 1)):
        data = record[_U64_BYTES:]
        found += decode(data)
        has_ended = int.from_bytes(record[:_U64_BYTES]) % BLOCK_BYTES + len(data) >= BLOCK_BYTES
        if has_ended:
            break
    return found[bisect_right(found, revision, key=attrgetter("revision")) :], has_ended


def record_before(state: Readable, name: bytes, revision: int) -> bytes | None:
    """Return the record that a key had just before it was changed at ``revision``.

    Return empty bytes if the key did not exist, or None if the change has been compacted.
    """
    changes = (each for each in read(state, revision, 1) if each.revision == revision)
    return next((each.old for each in changes if each.name == name), None)


# -- compaction ------------------------------------------------------------------------------------


def compact(transaction: Transaction, command: Compact, revision: int) -> CompactResult | Refused:
    """Compact the history up to ``command.revision``.  ``revision`` is the current revision."""
    wrong = _refusal(floor(transaction), command.revision, revision)
    if wrong is None and command.revision == floor(transaction):
        wrong = Refused("compacted", f"the history was already compacted to {command.revision}")
    if wrong is not None:
        return wrong
    transaction.put(_FLOOR, command.revision.to_bytes(_U64_BYTES))
    return CompactResult(command.revision)


def refusal(state: Readable, revision: int, newest: int) -> Refused | None:
    """Return an error if ``revision`` is compacted or is later than ``newest``, or else None."""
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
    """Return the total size of the history records before the record for ``revision``."""
    for _, record in state.iterate(_RECORD, _key(revision)):
        return int.from_bytes(record[:_U64_BYTES])
    return present(state)[1]


def _first_after(state: Readable, revisions: range, size: int) -> int:
    """Return the first of ``revisions`` that has at least ``size`` bytes of history before it.

    Return the end of the range if there is no such revision.
    """
    if size_before(state, revisions.start) >= size:
        return revisions.start
    return revisions.start + bisect_left(revisions, size, key=partial(size_before, state))


def excess(state: Readable, revisions_max: int, bytes_max: int) -> int:
    """Return the revision to compact the history to, so that it stays within both limits.

    If neither limit is exceeded, return the revision that the history is already compacted to.
    """
    newest, size = present(state)
    target = first = floor(state)
    if newest - first > revisions_max:
        target = newest - int(revisions_max * KEPT_SHARE)
    if size - size_before(state, first) > bytes_max:
        target = _first_after(state, range(target, newest), size - int(bytes_max * KEPT_SHARE))
    return target
