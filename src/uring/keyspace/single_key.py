"""Transactions that compare one key and then store it, or do nothing.

Locks, compare-and-swaps and Kubernetes send these.  They cannot exceed a budget or change a key
twice, so they need less work than in :mod:`uring.keyspace.txn`, with the same outcome.
"""

from __future__ import annotations

from uring.keyspace import comparisons, keys, leases
from uring.keyspace.commands import KEEP_LEASE, Op, Put, Range, Txn, TxnResult
from uring.keyspace.keys import Batch
from uring.keyspace.limits import EARLIER_VALUE_BYTES_MAX
from uring.keyspace.records import KeyValue
from uring.keyspace.state import Transaction


def apply(transaction: Transaction, command: Txn, batch: Batch) -> TxnResult | None:
    """Carry out ``command``, or return None without any effect if it is not of this kind."""
    if len(command.compares) != 1 or len(command.then) > 1 or len(command.otherwise) > 1:
        return None
    (compare,), ops = command.compares, (*command.then, *command.otherwise)
    key = compare.key
    is_mistyped = isinstance(compare.operand, bytes) != (compare.target == "value")
    if compare.end or is_mistyped or keys.problem(key):
        return None
    for op in ops:
        if not _is_plain(op, key):
            return None
    record = transaction.get(key)
    succeeded = comparisons.holds_for(None if record is None else KeyValue(key, record), compare)
    results = []
    for op in command.then if succeeded else command.otherwise:
        if type(op) is not Put or (op.lease and leases.refusal(transaction, op.lease, 1)):
            return None
        results.append(keys.put(transaction, op, batch, command.label))
    batch.work.parts += 1 + len(ops)
    if record is not None:  # it was compared, and perhaps replaced
        batch.work.size += (len(key) + len(record)) * (1 + len(results))
    return TxnResult(batch.revision + len(results), succeeded, tuple(results))


def _is_plain(op: Op, key: bytes) -> bool:
    """Tell whether ``op`` is only about ``key``, and is valid in any state and cluster version."""
    if isinstance(op, Txn) or op.key != key:
        return False
    if isinstance(op, Put):
        is_whole = op.value is not None and len(op.value) <= EARLIER_VALUE_BYTES_MAX
        return is_whole and op.lease != KEEP_LEASE
    return not (op.end or (isinstance(op, Range) and op.revision))
