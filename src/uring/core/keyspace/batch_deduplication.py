"""Which batches of each node have been applied, so that none is applied twice (thesis 6.3).

A batch that is proposed again after a lost answer has the same sequence number.

There is a record for each disk that a proposer ever had, because only the incarnations of one disk
are in order; their upper bits name the disk.  A record contains the incarnation, the floor (all
lower sequence numbers are settled: applied, or given up), and one bit for each number from the
floor on that was applied.

An entry that has used up its budget postpones its remaining commands.  The batches that its
proposer has made before it knew of this are postponed as a whole, so that the commands keep their
order.  The record under ``p`` has the incarnation and the number of the last postponed batch.
From cluster version 4 on, a batch is also postponed if it has overtaken an earlier one, which the
leader has refused or has never got.
"""

from __future__ import annotations

import struct

from uring.core.keyspace.state import Transaction

WINDOW = 1024
"""Sequences told apart, from the floor on; a proposer must not have more under way."""

IN_ORDER_VERSION = 4

_INSTANCE_SHIFT = 32
_KEY = struct.Struct(">cQI")
_HEAD = struct.Struct(">QQ")
_HEAD_BYTES = _HEAD.size


def is_first_time(
    transaction: Transaction, proposer: int, incarnation: int, sequence: int, floor: int
) -> bool:
    """Note a batch and return True, or return False if it must not be applied (again)."""
    key = _KEY.pack(b"b", proposer, incarnation >> _INSTANCE_SHIFT)
    record = transaction.get(key)
    if record == _HEAD.pack(incarnation, sequence):  # usually all batches arrive in order
        transaction.put(key, _HEAD.pack(incarnation, sequence + 1))
        return True
    known = settled = applied = 0
    if record is not None:
        known, settled = _HEAD.unpack_from(record)
        applied = int.from_bytes(record[_HEAD_BYTES:], "big")
    if incarnation < known:
        return False
    if incarnation > known:
        settled = applied = 0
    if sequence < settled or applied >> (sequence - settled) & 1:
        return False
    # The batch itself is not settled before it is applied.
    floor = max(settled, min(floor, sequence), sequence - WINDOW + 1)
    applied = applied >> (floor - settled) | 1 << (sequence - floor)
    run = (~applied & (applied + 1)).bit_length() - 1  # ones at the low end: applied without a gap
    applied >>= run
    bits = applied.to_bytes((applied.bit_length() + 7) // 8, "big")
    transaction.put(key, _HEAD.pack(incarnation, floor + run) + bits)
    return True


def has_overtaken(transaction: Transaction, proposer: int, incarnation: int, sequence: int) -> bool:
    """Tell whether an earlier batch is not settled, after :func:`is_first_time` has noted this."""
    record = transaction.get(_KEY.pack(b"b", proposer, incarnation >> _INSTANCE_SHIFT))
    return record is not None and _HEAD.unpack_from(record)[1] <= sequence


def postpone(transaction: Transaction, proposer: int, incarnation: int, sequence: int) -> None:
    """Note that commands of a batch were not applied, and will be proposed again."""
    key = _KEY.pack(b"p", proposer, incarnation >> _INSTANCE_SHIFT)
    transaction.put(key, max(_HEAD.pack(incarnation, sequence), transaction.get(key) or b""))


def follows_postponed(
    transaction: Transaction, proposer: int, incarnation: int, floor: int
) -> bool:
    """Tell whether a batch with this floor was made while a postponed one was not settled."""
    record = transaction.get(_KEY.pack(b"p", proposer, incarnation >> _INSTANCE_SHIFT))
    return record is not None and (incarnation, floor) <= _HEAD.unpack(record)
