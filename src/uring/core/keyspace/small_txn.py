"""A fast path for small transactions: no nesting, no ranges, and little data.

Locks, jobs and Kubernetes all send small transactions.  A small transaction cannot exceed the work
budget, so it needs fewer checks than the general path in :mod:`uring.core.keyspace.txn` makes.
Without this path, a worker that runs 50 timers at a time loses more than a tenth of its rate.

Both paths must produce the same result and count the same work, because a replica running another
release may take the other path for the same log entry.  The fast path never rejects a transaction;
it falls back to the general path instead.
"""

from typing import Any

from uring.core.keyspace import comparisons, keys, leases
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Compare,
    DeleteRange,
    DeleteResult,
    Op,
    OpResult,
    Put,
    Range,
    Txn,
    TxnResult,
)
from uring.core.keyspace.keys import Batch
from uring.core.keyspace.limits import EARLIER_VALUE_BYTES_MAX, KEY_BYTES_MAX, TXN_OPERATIONS_MAX
from uring.core.keyspace.records import KEY_SPACES
from uring.core.keyspace.state import Transaction

BYTES_MAX = 256 << 10
"""The maximum number of bytes, in names and records, that a small transaction may read or
replace."""
PREFETCHED_PUTS = 32
"""If a branch has more puts than this, the keys' old values are prefetched in bulk.  With fewer
puts, reading the keys one by one is faster."""
_NAME_BYTES_MAX = KEY_BYTES_MAX + 1


def apply(transaction: Transaction, command: Txn, batch: Batch) -> TxnResult | None:
    """Apply ``command`` if it is small and valid.  Otherwise change nothing and return None."""
    compares = command.compares
    if not (_are_plain(compares) and _is_flat(command.then) and _is_flat(command.otherwise)):
        return None
    if len(command.then) > PREFETCHED_PUTS:
        _prefetch(transaction, command.then)
    size = 0
    succeeded = True
    for compare in compares:
        record = transaction.get(compare.key)
        if record is not None:
            size += len(compare.key) + len(record)
            if size > BYTES_MAX:
                return None
        if not comparisons.holds_for(record, compare):
            succeeded = False
            break
    before = len(batch.events)
    result = _run(transaction, command, succeeded, batch, size)
    if result is None:
        keys.undo(transaction, batch, before)
    return result


def _run(
    transaction: Transaction, command: Txn, succeeded: bool, batch: Batch, size: int
) -> TxnResult | None:
    """Run the ``then`` or ``otherwise`` branch, and add its cost to ``batch.work``.

    ``size`` is the number of bytes that the comparisons have already read.  Return None if the
    transaction needs the general path after all.  The caller must then undo any changes.
    """
    ops: tuple[Any, ...] = command.then if succeeded else command.otherwise
    revision = batch.revision
    results: list[OpResult] = []
    for op in ops:
        name = op.key
        old = transaction.get(name)
        if old is not None:
            size += len(name) + len(old)
            if size > BYTES_MAX:
                return None
        if type(op) is Put:
            if op.lease and leases.refusal(transaction, op.lease, 1):
                return None
            revision = batch.revision + 1
            results.append(keys.put(transaction, op, batch, command.label))
        elif type(op) is Range:
            results.append(keys.read(transaction, op, revision))
        elif old is None:
            results.append(DeleteResult(batch.revision, ()))
        else:
            revision = batch.revision + 1
            results.append(keys.delete(transaction, name, old, batch, command.label))
    batch.work.parts += len(command.compares) + len(command.then) + len(command.otherwise)
    batch.work.size += size
    if len(ops) > 1:  # A single operation is too cheap to need the check for heavy work.
        batch.work.check()
    return TxnResult(revision, succeeded, tuple(results))


def _prefetch(transaction: Transaction, branch: tuple[Op, ...]) -> None:
    names = [op.key for op in branch if type(op) is Put]
    if len(names) > PREFETCHED_PUTS:
        transaction.get_all(names)


def _are_plain(compares: tuple[Compare, ...]) -> bool:
    """Return whether every comparison is valid and refers to a single key."""
    for compare in compares:
        name = compare.key
        if compare.end or not (1 < len(name) <= _NAME_BYTES_MAX and name[0] in KEY_SPACES):
            return False
        if (type(compare.operand) is bytes) != (compare.target == "value"):
            return False
    return len(compares) <= TXN_OPERATIONS_MAX


def _is_flat(branch: tuple[Op, ...]) -> bool:
    """Return whether every operation in ``branch`` is simple enough for the fast path.

    Each operation must use a single key, and must be valid in every state and cluster version.
    """
    changed: set[bytes] = set()
    for op in branch:
        if type(op) is Put:
            if op.value is None or len(op.value) > EARLIER_VALUE_BYTES_MAX:
                return False
            if op.lease == KEEP_LEASE or op.key in changed:
                return False
            changed.add(op.key)
        elif type(op) is DeleteRange:
            if op.end or op.key in changed:
                return False
            changed.add(op.key)
        elif type(op) is not Range or op.end or op.revision or op.delimiter:
            return False
        name = op.key
        if not (1 < len(name) <= _NAME_BYTES_MAX and name[0] in KEY_SPACES):
            return False
    return len(branch) <= TXN_OPERATIONS_MAX
