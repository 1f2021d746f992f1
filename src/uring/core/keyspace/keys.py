"""Reading, storing and deleting keys."""

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter

from msgspec import Struct

from uring.core.keyspace import leases
from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    DeleteResult,
    Lease,
    Put,
    PutResult,
    Range,
    RangeResult,
)
from uring.core.keyspace.limits import (
    EARLIER_VALUE_BYTES_MAX,
    KEY_BYTES_MAX,
    LARGER_VALUES_VERSION,
    RANGE_BYTES_MAX,
    VALUE_BYTES_MAX,
)
from uring.core.keyspace.records import (
    KEY_SPACES,
    LEASED,
    SYSTEM,
    KeyValue,
    lease_of,
    new_record,
    value_start,
)
from uring.core.keyspace.sorting import sorted_in_parts
from uring.core.keyspace.state import Readable, Transaction
from uring.core.keyspace.work_budget import Work

Keep = Callable[[bytes, bytes], KeyValue]

AUTH = SYSTEM + b"auth"
"""The system key that stores all access tokens."""
AUTH_REVISION = b"v"
"""The key that holds the revision at which AUTH last changed.  Every batch of commands checks that
revision, and reading it from AUTH itself would load a value of up to 100 kB."""
_SORT_KEYS = {
    "key": attrgetter("name"),
    "value": attrgetter("value"),
    "version": attrgetter("version"),
    "create": attrgetter("create_revision"),
    "mod": attrgetter("mod_revision"),
}


class Batch(Struct):
    """The mutable state that accumulates while a batch of commands is applied."""

    revision: int
    """The revision of the last transaction that changed a key."""
    version: int
    """The cluster version whose rules apply."""
    work: Work
    term: int = 0
    """The log entry's Raft term, or 0 if the cluster version is below 4."""
    events: list[Event] = []
    leases: list[Lease] = []
    """The new state of each lease that the batch granted, renewed or removed."""
    ending: dict[int, list[bytes]] = {}
    """The prefetched key names of the leases that upcoming commands will remove, by lease ID."""
    auth_changed: bool = False
    has_omitted: bool = False
    """Whether values were omitted from any result (see omitted_values.py)."""
    floor: int = 0
    """The new oldest readable revision if a command compacted the history, or else 0."""


def problem(name: bytes, end: bytes = b"") -> str:
    """Return an error message if the key or range is invalid, or else an empty string."""
    if not name or name[0] not in KEY_SPACES:
        return "a key must begin with its key space"
    if not end:
        is_valid = 1 < len(name) <= KEY_BYTES_MAX + 1
        return "" if is_valid else f"a key must have 1 to {KEY_BYTES_MAX} bytes"
    if max(len(name), len(end)) > KEY_BYTES_MAX + 2:
        return f"the ends of a range must have at most {KEY_BYTES_MAX} bytes"
    return ""


def value_bytes_max(version: int) -> int:
    """Return the maximum size of a value, in bytes, under the given cluster version."""
    return VALUE_BYTES_MAX if version >= LARGER_VALUES_VERSION else EARLIER_VALUE_BYTES_MAX


def put_problem(command: Put, version: int) -> str:
    """Return an error message if the put's key or value is invalid, or else an empty string."""
    if command.value is not None and len(command.value) > value_bytes_max(version):
        return f"a value must have at most {value_bytes_max(version)} bytes"
    return problem(command.key)


def auth_revision(state: Readable) -> int:
    """Return the revision at which the access tokens last changed, or 0 if they never did."""
    return int.from_bytes(state.get(AUTH_REVISION) or b"")


# -- changes ---------------------------------------------------------------------------------------


def put(transaction: Transaction, command: Put, batch: Batch, label: str = "") -> PutResult:
    """Store a key at revision ``batch.revision + 1``.

    The caller increments ``batch.revision`` afterwards, so that all changes in a transaction share
    one revision.
    """
    name = command.key
    value = command.value
    lease = command.lease
    old = transaction.get(name)
    held = 0 if old is None else lease_of(old)
    if value is None:
        assert old is not None
        value = old[value_start(old) :]
    if lease == KEEP_LEASE:
        lease = held
    if lease != held:
        if held:
            leases.detach(transaction, held, name)
        if lease:
            leases.attach(transaction, lease, name)
    revision = batch.revision + 1
    record = new_record(old, revision, value, lease)
    transaction.put(name, record)
    batch.events.append(Change(revision, name, record, old or b"", label))
    return PutResult(revision, None if old is None else KeyValue(name, old))


def delete(
    transaction: Transaction, name: bytes, record: bytes, batch: Batch, label: str = ""
) -> DeleteResult:
    """Delete one key.  This is a faster equivalent of :func:`delete_all`."""
    revision = batch.revision + 1
    transaction.delete(name)
    batch.events.append(Change(revision, name, b"", record, label))
    if record[0] >= LEASED:
        leases.detach(transaction, lease_of(record), name)
    return DeleteResult(revision, (KeyValue(name, record),))


def delete_all(
    transaction: Transaction, items: Sequence[KeyValue], batch: Batch, label: str = ""
) -> DeleteResult:
    """Delete ``items``, which must be the keys' current records, at ``batch.revision + 1``.

    The caller increments ``batch.revision`` afterwards.
    """
    revision = batch.revision + 1
    detached: dict[int, list[bytes]] = {}
    for item in items:
        transaction.delete(item.name)
        batch.events.append(Change(revision, item.name, b"", item.record, label))
        if item.record[0] >= LEASED:
            detached.setdefault(lease_of(item.record), []).append(item.name)
    for lease, names in detached.items():
        leases.detach_all(transaction, lease, names)
    return DeleteResult(batch.revision + bool(items), tuple(items))


def note_tokens(transaction: Transaction, batch: Batch, seen: int) -> None:
    """Update AUTH_REVISION if any of ``batch.events[seen:]`` changed the access tokens."""
    for event in batch.events[seen:]:
        if type(event) is Change and event.name == AUTH:
            transaction.put(AUTH_REVISION, event.revision.to_bytes(8))
            batch.auth_changed = True


def undo(transaction: Transaction, batch: Batch, kept: int) -> None:
    """Roll back the batch's changes, except for the first ``kept`` events."""
    while len(batch.events) > kept:
        change = batch.events.pop()
        assert isinstance(change, Change)
        if change.new and (lease := lease_of(change.new)):
            leases.detach(transaction, lease, change.name)
        if change.old and (lease := lease_of(change.old)):
            leases.attach(transaction, lease, change.name)
        transaction.put_all({change.name: change.old or None})


# -- reading ---------------------------------------------------------------------------------------


def iterate(state: Readable, name: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the keys of a range with their records, in ascending order."""
    if not end:
        record = state.get(name)
        return iter(() if record is None else ((name, record),))
    return state.iterate(name[:1], name, end) if name < end else iter(())


def _count(state: Readable, name: bytes, end: bytes) -> int:
    """Return the number of keys from ``name`` up to ``end``."""
    # No key is empty, so each counts as 1, without a step in Python.
    return sum(map(bool, state.iterate_keys(name[:1], name, end))) if name < end else 0


def read(
    state: Readable, query: Range, revision: int, size_max: int = 0, keep: Keep = KeyValue
) -> RangeResult:
    """Run a range query against ``state``, whose current revision is ``revision``.

    ``keep`` builds each result item from a name and a record.  It is not used if the range is
    sorted or filtered.
    """
    record = None if query.end else state.get(query.key)
    if not query.end:
        if record is None:
            return RangeResult(revision, (), 0)
        if query == Range(query.key):
            return RangeResult(revision, (KeyValue(query.key, record),), 1)
    size_max = size_max or RANGE_BYTES_MAX
    size = min(query.size or size_max, size_max)
    if query.delimiter:
        return _read_level(state, query, revision, size)
    if query.count_only:
        return RangeResult(revision, (), _count(state, query.key, query.end) if query.end else 1)
    keys = iter([(query.key, record)]) if record else iterate(state, query.key, query.end)
    return _read_page(keys, state, query, revision, size, keep)


def _read_page(
    keys: Iterator[tuple[bytes, bytes]],
    state: Readable,
    query: Range,
    revision: int,
    left: int,
    keep: Keep,
) -> RangeResult:
    """Build a range result from at most ``query.limit`` keys and about ``left`` bytes."""
    found: list[KeyValue] = []
    limit = query.limit
    needs_all = bool(query.sort or any(query.create) or any(query.mod))
    needs_values = not query.keys_only or query.sort == "value"
    if needs_all:
        keep = KeyValue
    for count, (name, record) in enumerate(keys):
        if not needs_values:
            record = record[: value_start(record)]
        left -= len(name) + len(record)
        if count and (left < 0 or (limit == count and not needs_all)):
            if query.count_all:
                count += 1 + _count(state, name + b"\0", query.end)
            return RangeResult(revision, () if needs_all else tuple(found), count, True)
        found.append(keep(name, record))
    items = _selected(found, query)
    more = bool(limit) and len(items) > limit
    kept = items[:limit] if more else items
    if query.keys_only and needs_values:
        kept = [KeyValue(each.name, each.record[: value_start(each.record)]) for each in kept]
    return RangeResult(revision, tuple(kept), len(found), more)


def _selected(found: list[KeyValue], query: Range) -> list[KeyValue]:
    for field_, (low, high) in (("create_revision", query.create), ("mod_revision", query.mod)):
        if low or high:
            found = [
                item
                for item in found
                if low <= getattr(item, field_) and (not high or getattr(item, field_) <= high)
            ]
    if not query.sort:
        return found
    return sorted_in_parts(found, _SORT_KEYS[query.sort], query.descending)


def _read_level(state: Readable, query: Range, revision: int, left: int) -> RangeResult:
    """List one level of path-like keys, like a directory.  The contents of folders are skipped."""
    start = query.key
    items = list[KeyValue]()
    folders = list[bytes]()
    while start:
        keys = iterate(state, start, query.end)
        start = b""
        for name, record in keys:
            end = name.find(query.delimiter, query.prefix) + 1
            count = len(items) + len(folders)
            left -= len(name) + len(record)
            if count and (count == query.limit or left < 0):
                return RangeResult(revision, tuple(items), count, True, tuple(folders))
            if not end:
                items.append(KeyValue(name, record))
                continue
            folders.append(name[:end])
            start = after(name[:end])
            break
    return RangeResult(revision, tuple(items), len(items) + len(folders), False, tuple(folders))


def after(prefix: bytes) -> bytes:
    """Return the smallest name that sorts after every name starting with ``prefix``."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,))
