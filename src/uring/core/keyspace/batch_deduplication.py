"""Applies each node's command batches at most once (section 6.3 of the Raft thesis).

A node (the *proposer*) numbers its batches, and keeps the sequence number when it retries a batch.
The numbering restarts with each *incarnation*, that is, each run of the node's process.  A batch is
*settled* once it has been applied or its proposer has given up on it.  The *floor* is the lowest
sequence number that is not settled.

The upper bits of an incarnation number identify the node's disk, and only incarnations that used
the same disk can be ordered.  The state therefore has one record for each disk that a proposer has
ever used.  The record contains the incarnation, the floor, and a bitmap of the applied sequence
numbers from the floor upwards.

When a log entry exhausts its work budget, its remaining commands are *postponed*: the proposer must
propose them again.  To keep commands in order, any later batches that the proposer created before
it learned of the postponement are postponed too.  The record under ``p`` holds the incarnation and
sequence number of the last postponed batch.

From cluster version 4 on, a batch is also postponed if it overtakes an earlier batch that the
leader rejected or never received.
"""

import struct

from uring.core.keyspace.state import Transaction

WINDOW = 1024
"""The number of bits in the bitmap of applied batches.  A proposer must not have more than this
many batches in flight."""

IN_ORDER_VERSION = 4

_INSTANCE_SHIFT = 32
_KEY = struct.Struct(">cQI")
_HEAD = struct.Struct(">QQ")
_HEAD_BYTES = _HEAD.size


def is_first_time(
    transaction: Transaction, proposer: int, incarnation: int, sequence: int, floor: int
) -> bool:
    """Mark a batch as applied and return True, or return False if it is a duplicate or stale."""
    key = _KEY.pack(b"b", proposer, incarnation >> _INSTANCE_SHIFT)
    record = transaction.get(key)
    if record == _HEAD.pack(incarnation, sequence):  # Fast path: batches usually arrive in order.
        transaction.put(key, _HEAD.pack(incarnation, sequence + 1))
        return True
    known = 0
    settled = 0
    applied = 0
    if record is not None:
        known, settled = _HEAD.unpack_from(record)
        applied = int.from_bytes(record[_HEAD_BYTES:], "big")
    if incarnation < known:
        return False
    if incarnation > known:
        settled = 0
        applied = 0
    if sequence < settled or applied >> (sequence - settled) & 1:
        return False
    # ``applied`` is a bitmap of the applied batches, starting at the sequence number ``floor``.
    # Advance the floor, but not past this batch, and then set this batch's bit.
    floor = max(settled, min(floor, sequence), sequence - WINDOW + 1)
    applied = applied >> (floor - settled) | 1 << (sequence - floor)
    # Count the trailing one bits: these batches were applied without a gap, so the floor can move
    # past them.
    run = (~applied & (applied + 1)).bit_length() - 1
    applied >>= run
    bits = applied.to_bytes((applied.bit_length() + 7) // 8, "big")
    transaction.put(key, _HEAD.pack(incarnation, floor + run) + bits)
    return True


def has_overtaken(transaction: Transaction, proposer: int, incarnation: int, sequence: int) -> bool:
    """Return whether this batch has overtaken an earlier batch from the same proposer.

    That is the case if the earlier batch has been neither applied nor given up.  Call
    :func:`is_first_time` first, so that the proposer's record includes this batch.
    """
    record = transaction.get(_KEY.pack(b"b", proposer, incarnation >> _INSTANCE_SHIFT))
    return record is not None and _HEAD.unpack_from(record)[1] <= sequence


def postpone(transaction: Transaction, proposer: int, incarnation: int, sequence: int) -> None:
    """Record that some of a batch's commands were not applied and will be proposed again."""
    key = _KEY.pack(b"p", proposer, incarnation >> _INSTANCE_SHIFT)
    transaction.put(key, max(_HEAD.pack(incarnation, sequence), transaction.get(key) or b""))


def follows_postponed(
    transaction: Transaction, proposer: int, incarnation: int, floor: int
) -> bool:
    """Return whether this batch was created while an earlier, postponed batch was still pending.

    ``floor`` is the lowest sequence number that the proposer was waiting for when it created this
    batch.  A postponed batch with that number or a higher one was therefore still pending.
    """
    record = transaction.get(_KEY.pack(b"p", proposer, incarnation >> _INSTANCE_SHIFT))
    return record is not None and (incarnation, floor) <= _HEAD.unpack(record)
