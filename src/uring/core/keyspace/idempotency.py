"""Detects duplicate requests by their idempotency key, and replays the original result.

Applied requests form a bounded FIFO queue, in which each request has a numbered *place*.  The queue
is part of the replicated state, so every replica evicts a request at the same log entry.  The queue
uses these keys:

- ``i`` + idempotency key: the request's place, a hash of its command, and its result.
- ``j`` + place: ``i`` + the idempotency key.
- ``o``: the next place, the oldest place, and the total size of the results.

From cluster version 2 on, eviction depends only on the number of later requests, not on their size.
Large results are stored separately, under ``q`` + a number, with their counters under ``u``.  If a
large result has been evicted, a duplicate is still detected, but its outcome is "unknown".

From cluster version 4 on, a request can carry a *stamp*: the queue's next place plus one, as the
client saw it before its first attempt.  Any attempt that was applied received that next place or a
later place.  So while that place is still in the queue, an unknown idempotency key proves that the
request is new.  Once the place has been evicted, a duplicate cannot be ruled out, and the request
is rejected.

The IDs of revoked and expired leases are also added to the queue, so that a late duplicate of a
Lock request cannot grant its lease again.
"""

import hashlib
import struct
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from uring.core.keyspace.commands import (
    Call,
    DeleteResult,
    Lease,
    Once,
    OpResult,
    PutResult,
    RangeResult,
    Refused,
    Result,
    Stamped,
    Step,
    Txn,
    TxnResult,
)
from uring.core.keyspace.keys import Batch
from uring.core.keyspace.leases import ID_END
from uring.core.keyspace.limits import (
    ONCE_KEPT_BYTES_MAX,
    ONCE_KEPT_MAX,
    ONCE_KEY_BYTES_MAX,
    ONCE_RESULT_BYTES_MAX,
    ONCE_SMALL_BYTES,
)
from uring.core.keyspace.state import Readable, Transaction, read_all

STAMPS_VERSION = 4

_COUNTERS = b"o"
_LARGE = b"q"
_LARGE_COUNTERS = b"u"
_TRIPLE = struct.Struct(">QQQ")
_PLACE = struct.Struct(">Q")
_HASH_BYTES = 16
_HEAD_BYTES = _PLACE.size + _HASH_BYTES
_CONVERTED = bytes(_HASH_BYTES)
"""Stored instead of the command's hash for a request that was migrated from storage format 1.  The
command and result of such a request are unknown."""
_FINISHED = b"\1" * _HASH_BYTES
"""Stored instead of a command's hash in the queue entries that have no result to replay: finished
read-modify-write requests, and removed leases."""
_ENDED_LEASE = b"i\xff"
"""The key prefix under which the IDs of revoked and expired leases are remembered.  It cannot clash
with an idempotency key, because UTF-8 never contains the byte 0xff."""


class _OtherResult(msgspec.Struct, array_like=True, tag="X"):
    """Wraps the result types that have no msgspec tag, so that they can be decoded in a union."""

    lease: Lease | None
    refused: Refused | None


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(PutResult | DeleteResult | TxnResult | _OtherResult)
_REUSED = Refused("idempotency_key_reused", "the idempotency key was used for another request")
REPEATED = Refused("conflict", "an earlier copy of this request was carried out")
STAMP_EXPIRED = Refused(
    "stamp_expired",
    "the cluster cannot tell any more whether a copy of this request was carried out; if there was "
    "none, send it again with a new stamp",
)
RESULT_UNKNOWN = Refused(
    "outcome_unknown",
    "a request with this idempotency key was applied, but its result is not kept; read the keys",
)


def stamp(state: Readable) -> int:
    """Return the idempotency stamp for a new request: the queue's next position plus one."""
    following: int = _counters(state)[0]
    return following + 1


def is_valid(state: Readable, given: int) -> bool:
    """Return whether the idempotency stamp ``given`` is recent enough to detect duplicates.

    It is if the cluster still remembers every request that was applied since the stamp was issued.
    A stamp from the future is invalid, because it comes from another cluster, or from before a
    backup was restored.
    """
    following, oldest, _ = _counters(state)
    return bool(oldest < given <= following + 1)


def apply(
    transaction: Transaction, command: Once, batch: Batch, run: Callable[[], Result]
) -> Result:
    """Call ``run`` and store its result, or return the stored result if this is a duplicate."""
    name = _name(command)
    if not 1 < len(name) <= ONCE_KEY_BYTES_MAX + 1:
        return Refused(
            "bad_request", f"an idempotency key must have 1 to {ONCE_KEY_BYTES_MAX} bytes"
        )
    is_step = type(command) is Step
    wanted = _FINISHED if is_step else _hash(command)
    kept = transaction.get(name)
    if kept is not None:
        if kept[_PLACE.size : _HEAD_BYTES] not in (wanted, _CONVERTED):
            return _REUSED
        if is_step:
            return TxnResult(batch.revision, True, ()) if type(command.command) is Txn else REPEATED
        return _earlier_result(transaction, kept[_HEAD_BYTES:], batch)
    if isinstance(command, Stamped) and not is_valid(transaction, command.stamp):
        return STAMP_EXPIRED
    result = run()
    if is_step:
        if isinstance(result, TxnResult) and result.succeeded:
            _keep(transaction, name, _FINISHED)
    elif isinstance(result, OpResult):
        is_limited_by_size = batch.version == 1
        data = (
            _ENCODER.encode(result) if is_limited_by_size else _stored(transaction, result, batch)
        )
        _keep(transaction, name, wanted + data, is_limited_by_size)
    elif isinstance(result, Lease):
        _keep(transaction, name, wanted + _ENCODER.encode(_OtherResult(result, None)))
    elif isinstance(command, Stamped) and isinstance(result, Refused) and result.code == "conflict":
        # The client does not retry after a conflict, and assumes that the request had no effect.
        # Store the conflict, so that a delayed duplicate cannot succeed later.
        _keep(transaction, name, wanted + _ENCODER.encode(_OtherResult(None, result)))
    return result


def _earlier_result(transaction: Transaction, data: bytes | None, batch: Batch) -> Result:
    # A large result is stored under a separate key, and ``data`` is then that key.  The two cases
    # are unambiguous, because no encoded result starts with _LARGE.
    if data and data.startswith(_LARGE):
        data = transaction.get(data)
    if not data:
        return RESULT_UNKNOWN
    batch.work.size += len(data)
    earlier: Any = _DECODER.decode(data)
    if isinstance(earlier, _OtherResult):
        return earlier.lease or earlier.refused or RESULT_UNKNOWN
    result: Result = earlier
    return result


def is_finished(state: Readable, call: Call) -> bool:
    """Return whether a read-modify-write request has already been recorded as finished."""
    return state.get(_name(call)) is not None


def finish(transaction: Transaction, call: Call) -> None:
    """Record a request as finished, so that its duplicates are detected.

    Membership changes need this function, because they are not applied as commands.
    """
    if not is_finished(transaction, call):
        _keep(transaction, _name(call), _FINISHED)


def has_ended(state: Readable, lease: int) -> bool:
    """Return whether a lease with this ID was recently revoked or expired."""
    return 0 < lease < ID_END and state.get(_ENDED_LEASE + _PLACE.pack(lease)) is not None


def note_end(transaction: Transaction, lease: int) -> None:
    if 0 < lease < ID_END and not has_ended(transaction, lease):
        _keep(transaction, _ENDED_LEASE + _PLACE.pack(lease), _FINISHED)


def _counters(state: Readable) -> tuple[Any, ...]:
    return _TRIPLE.unpack(state.get(_COUNTERS) or bytes(_TRIPLE.size))


def _name(call: Once | Call) -> bytes:
    return b"i" + call.key.encode("utf-8", "surrogatepass")


def _hash(command: Once) -> bytes:
    return hashlib.blake2b(_ENCODER.encode(command.command), digest_size=_HASH_BYTES).digest()


def new_names(transaction: Transaction, commands: Sequence[Once]) -> list[bytes]:
    """Return the storage keys under which to remember ``commands``, if all are new requests.

    Return an empty list if any stamp or idempotency key is invalid, or if any command is a
    duplicate.
    """
    stamps = {each.stamp for each in commands if type(each) is Stamped}
    if not all(is_valid(transaction, each) for each in stamps):
        return []
    names = list(map(_name, commands))
    if len(names) == 1:  # Fast path for a client that sends one request at a time.
        is_new = 1 < len(names[0]) <= ONCE_KEY_BYTES_MAX + 1 and not transaction.get(names[0])
        return names if is_new else []
    fit = min(map(len, names)) > 1 and max(map(len, names)) <= ONCE_KEY_BYTES_MAX + 1
    if not fit or len(set(names)) < len(names):
        return []
    return [] if any(kept for _, kept in read_all(transaction, names)) else names


def keep_all(
    transaction: Transaction,
    names: Sequence[bytes],
    commands: Sequence[Once],
    results: Sequence[PutResult],
    batch: Batch,
) -> None:
    """Remember several puts and their results in bulk, so that duplicates are detected.

    The effect is the same as that of :func:`apply` in cluster version 2 and later.  If ``results``
    is shorter than ``commands``, the commands that have no result are not remembered.
    """
    following, oldest, _ = _counters(transaction)
    records: dict[bytes, bytes | None] = {}
    for name, command, result in zip(names, commands, results, strict=False):
        data = _ENCODER.encode(result)
        if len(data) > ONCE_SMALL_BYTES:
            data = _stored(transaction, result, batch)
        place = _PLACE.pack(following)
        records[name] = place + _hash(command) + data
        records[b"j" + place] = name
        following += 1
    kept = max(oldest, following - ONCE_KEPT_MAX)
    records[_COUNTERS] = _TRIPLE.pack(following, kept, 0)
    transaction.put_all(records)
    if kept > oldest:
        places = dict(read_all(transaction, [b"j" + _PLACE.pack(n) for n in range(oldest, kept)]))
        transaction.put_all(dict.fromkeys([*places, *filter(None, places.values())]))


def _keep(
    transaction: Transaction, name: bytes, record: bytes, is_limited_by_size: bool = False
) -> None:
    """Add a request's record to the queue, and evict the oldest requests if the queue is full."""
    following, oldest, size = _counters(transaction)
    place = _PLACE.pack(following)
    transaction.put(name, place + record)
    transaction.put(b"j" + place, name)
    following += 1
    size = size + _PLACE.size + len(record) if is_limited_by_size else 0
    while following - oldest > 1 and (
        following - oldest > ONCE_KEPT_MAX or size > ONCE_KEPT_BYTES_MAX
    ):
        place = b"j" + _PLACE.pack(oldest)
        old = transaction.get(place) or b""
        if is_limited_by_size:
            size = max(0, size - len(transaction.get(old) or b""))
        transaction.delete(old)
        transaction.delete(place)
        oldest += 1
    transaction.put(_COUNTERS, _TRIPLE.pack(following, oldest, size))


def _stored(transaction: Transaction, result: OpResult, batch: Batch) -> bytes:
    """Return the bytes that represent ``result`` in the request's record.

    A small result is stored inline.  A large result is stored under its own key, and that key is
    returned.  A result above the size limit is dropped, and the return value is empty.
    """
    if _size_of(result) > ONCE_RESULT_BYTES_MAX:
        return b""
    data = _ENCODER.encode(result)
    if len(data) <= ONCE_SMALL_BYTES:
        return data
    counters = transaction.get(_LARGE_COUNTERS) or bytes(_TRIPLE.size)
    following, oldest, size = _TRIPLE.unpack(counters)
    name = _LARGE + _PLACE.pack(following)
    transaction.put(name, data)
    size += len(data)
    while size > ONCE_KEPT_BYTES_MAX:
        old = _LARGE + _PLACE.pack(oldest)
        size -= len(transaction.get(old) or b"")
        transaction.delete(old)
        oldest += 1
        batch.work.parts += 1
    transaction.put(_LARGE_COUNTERS, _TRIPLE.pack(following + 1, oldest, size))
    return name


def _size_of(result: OpResult) -> int:
    """Return the size of the keys and values in a result."""
    if isinstance(result, TxnResult):
        return sum(map(_size_of, result.results))
    if isinstance(result, PutResult):
        return len(result.previous.name) + len(result.previous.record) if result.previous else 0
    items = result.items if isinstance(result, RangeResult) else result.previous
    return sum([len(item.name) + len(item.record) for item in items])
