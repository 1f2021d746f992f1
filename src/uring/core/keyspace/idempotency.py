"""Results of requests with an idempotency key, so that a repeated request is applied once.

``i`` and the key hold the place of the request, a hash of the command, and the result; ``j`` and
the place hold the key; ``o`` holds the next place, the oldest place, and the size of all results.
The oldest requests are forgotten first, at the same moment on every replica.

From cluster version 2 on, only the number of later requests decides when a request is forgotten.
A large result is stored apart, under ``q`` and a number, with the counters under ``u``.  If other
large results displace it, a repeated request is still recognised, and its outcome is "unknown".

From cluster version 4 on, a request can have a stamp: the next place as the client has read it
before its first attempt, plus one.  Any copy that was applied has that place or a later one.  So an
unknown key proves that a request is new, as long as the place of its stamp is not forgotten, and
otherwise the request is refused.  The IDs of ended leases get places, too, for the command Lock.
"""

from __future__ import annotations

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
"""The hash of a request of format 1, whose command and result are not known."""
_FINISHED = b"\1" * _HASH_BYTES
"""The hash of a call with several steps, and of an ended lease.  They have no result."""
_ENDED_LEASE = b"i\xff"
"""No idempotency key has this byte."""


class _OtherResult(msgspec.Struct, array_like=True, tag="X"):
    """A result that has no tag of its own."""

    lease: Lease | None
    refused: Refused | None


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(PutResult | DeleteResult | TxnResult | _OtherResult)
_REUSED = Refused("idempotency_key_reused", "the idempotency key was used for another request")
_REPEATED = Refused("conflict", "an earlier copy of this request was carried out")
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
    """Return the stamp for a call that begins now."""
    following: int = _counters(state)[0]
    return following + 1


def is_valid(state: Readable, given: int) -> bool:
    """Tell whether all requests since a stamp are still known.

    A stamp that is too high is from another cluster, or from the time before a restore.
    """
    following, oldest, _ = _counters(state)
    return bool(oldest < given <= following + 1)


def apply(
    transaction: Transaction, command: Once, batch: Batch, run: Callable[[], Result]
) -> Result:
    """Return the result of ``run``, or the result of an earlier run under the same key."""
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
            return (
                TxnResult(batch.revision, True, ()) if type(command.command) is Txn else _REPEATED
            )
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
        # The client takes this answer as final, so a late copy must not succeed.
        _keep(transaction, name, wanted + _ENCODER.encode(_OtherResult(None, result)))
    return result


def _earlier_result(transaction: Transaction, data: bytes | None, batch: Batch) -> Result:
    if data and data.startswith(_LARGE):  # an encoded result begins with another byte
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
    """Tell whether a call with several steps has taken effect, or has got its answer."""
    return state.get(_name(call)) is not None


def finish(transaction: Transaction, call: Call) -> None:
    """Record a call whose effect is no command: a change of the members."""
    if not is_finished(transaction, call):
        _keep(transaction, _name(call), _FINISHED)


def has_ended(state: Readable, lease: int) -> bool:
    """Tell whether the end of a lease with this ID is remembered."""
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
    """Return the names of the commands' records if all keys are valid, different and unused."""
    stamps = {each.stamp for each in commands if type(each) is Stamped}
    if not all(is_valid(transaction, each) for each in stamps):
        return []
    names = list(map(_name, commands))
    if len(names) == 1:  # a client that waits for each reply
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
    """Store the requests that have results, as :func:`apply` does from cluster version 2 on."""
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
    """Store the hash and the result of a request, and forget the oldest if there are too many."""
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
