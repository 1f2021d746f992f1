"""Results of requests with an idempotency key, so that a repeated request is applied once.

``i`` and the key hold the place of the request, a hash of the command, and the result; ``j`` and
the place hold the key; ``o`` holds the next place, the oldest place, and the size of all results.
The oldest requests are forgotten first, at the same moment on every replica.

From cluster version 2 on, only the number of later requests decides when a request is forgotten.
A large result is stored apart, under ``q`` and a number, with the counters under ``u``.  If other
large results displace it, a repeated request is still recognised, and its outcome is "unknown".
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Sequence

import msgspec

from uring.keyspace.commands import (
    DeleteResult,
    Once,
    OpResult,
    PutResult,
    RangeResult,
    Refused,
    Result,
    TxnResult,
)
from uring.keyspace.keys import Batch
from uring.keyspace.limits import (
    ONCE_KEPT_BYTES_MAX,
    ONCE_KEPT_MAX,
    ONCE_KEY_BYTES_MAX,
    ONCE_RESULT_BYTES_MAX,
    ONCE_SMALL_BYTES,
)
from uring.keyspace.state import Transaction, read_all

_COUNTERS, _LARGE, _LARGE_COUNTERS = b"o", b"q", b"u"
_TRIPLE = struct.Struct(">QQQ")
_PLACE = struct.Struct(">Q")
_HASH_BYTES = 16
_HEAD_BYTES = _PLACE.size + _HASH_BYTES
_CONVERTED = bytes(_HASH_BYTES)
"""The hash of a request of format 1, whose command and result are not known."""
_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(PutResult | DeleteResult | TxnResult)
_UNKNOWN = Refused(
    "outcome_unknown",
    "a request with this idempotency key was applied, but its result is not kept; read the keys",
)


def apply(
    transaction: Transaction, command: Once, batch: Batch, run: Callable[[], Result]
) -> Result:
    """Return the result of ``run``, or the result of an earlier run under the same key.

    Results of refused commands are not kept: nothing has happened.
    """
    name = _name(command)
    if not 1 < len(name) <= ONCE_KEY_BYTES_MAX + 1:
        return Refused(
            "bad_request", f"an idempotency key must have 1 to {ONCE_KEY_BYTES_MAX} bytes"
        )
    wanted = _hash(command)
    kept = transaction.get(name)
    if kept is None:
        result = run()
        if isinstance(result, OpResult):
            _keep(transaction, name, wanted, result, batch)
        return result
    found = kept[_PLACE.size : _HEAD_BYTES]
    if found not in (wanted, _CONVERTED):
        return Refused("idempotency_key_reused", "the idempotency key was used for another request")
    data: bytes | None = kept[_HEAD_BYTES:]
    if data and data.startswith(_LARGE):  # an encoded result begins with another byte
        data = transaction.get(data)
    if not data:
        return _UNKNOWN
    batch.work.size += len(data)
    earlier: Result = _DECODER.decode(data)
    return earlier


def _name(command: Once) -> bytes:
    return b"i" + command.key.encode("utf-8", "surrogatepass")


def _hash(command: Once) -> bytes:
    return hashlib.blake2b(_ENCODER.encode(command.command), digest_size=_HASH_BYTES).digest()


def new_names(transaction: Transaction, commands: Sequence[Once]) -> list[bytes]:
    """Return the names of the commands' records if all keys are valid, different and unused."""
    names = list(map(_name, commands))
    if len(names) == 1:  # a client that waits for each reply
        is_new = 1 < len(names[0]) <= ONCE_KEY_BYTES_MAX + 1 and not transaction.get(names[0])
        return names if is_new else []
    is_valid = min(map(len, names)) > 1 and max(map(len, names)) <= ONCE_KEY_BYTES_MAX + 1
    if not is_valid or len(set(names)) < len(names):
        return []
    return [] if any(kept for _, kept in read_all(transaction, names)) else names


def keep_all(
    transaction: Transaction,
    names: Sequence[bytes],
    commands: Sequence[Once],
    results: Sequence[PutResult],
    batch: Batch,
) -> None:
    """Store the requests that have results, as :func:`_keep` does from cluster version 2 on."""
    following, oldest, _ = _TRIPLE.unpack(transaction.get(_COUNTERS) or bytes(_TRIPLE.size))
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
    transaction: Transaction, name: bytes, hashed: bytes, result: OpResult, batch: Batch
) -> None:
    """Store a request, and forget the oldest one if there are too many."""
    is_limited_by_size = batch.version == 1
    data = _ENCODER.encode(result) if is_limited_by_size else _stored(transaction, result, batch)
    following, oldest, size = _TRIPLE.unpack(transaction.get(_COUNTERS) or bytes(_TRIPLE.size))
    place = _PLACE.pack(following)
    transaction.put(name, place + hashed + data)
    transaction.put(b"j" + place, name)
    following += 1
    size = size + _HEAD_BYTES + len(data) if is_limited_by_size else 0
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
    """Return a small result, the name of the record with a large one, or nothing for a huge one."""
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
