"""The rules for applying log entries that were proposed under cluster version 1.

Replaying a log entry must always have the same effect, so these results must never change.
These rules limit each operation separately, but not the transaction as a whole.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from sys import maxsize

from attrs import define

from uring.core.keyspace import comparisons, keys, leases, txn, txn_validation
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    DeleteRange,
    DeleteResult,
    Lease,
    Op,
    Put,
    PutResult,
    Range,
    RangeResult,
    Refused,
    Txn,
    TxnResult,
)
from uring.core.keyspace.keys import Batch
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.state import Readable, Transaction
from uring.core.keyspace.work_budget import Budget, Metered, OverBudget

DELETED_KEYS_MAX = 10_000
DELETED_BYTES_MAX = 32 << 20
RANGE_BYTES_MAX = 64 << 20
UNLIMITED = Budget(maxsize, maxsize)
UNKEPT_READS = Budget(2_000_000, 1 << 30)
"""The work budget for range reads in a transaction that has no idempotency key.

Cluster version 1 had no such budget, so a log may contain reads that are too large to replay.
Cutting these reads short cannot make replicas diverge, because their results are not stored.
Current nodes never propose reads this large.
"""


def apply(
    transaction: Transaction, command: Txn, batch: Batch, is_kept: bool = False
) -> TxnResult | Refused:
    """Apply a transaction, or return Refused and change nothing.

    ``is_kept`` says that the result will be stored under an idempotency key.
    """
    batch.work.parts += txn_validation.count_parts(command)
    wrong = txn_validation.problem(command)
    if wrong:
        return Refused("bad_request", wrong)
    state = Metered(transaction, UNLIMITED, batch.work)
    outcomes = comparisons.outcomes(state, command)
    wrong = _conflict(state, _chosen(command, iter(outcomes)))
    if wrong:
        return Refused("conflict", wrong)
    if not is_kept:
        state = Metered(transaction, UNKEPT_READS, batch.work)
    before = len(batch.events)
    result = _Run(transaction, state, batch, command.label).operations(command, iter(outcomes))
    return txn.finish(command, result, batch, before)


def _chosen(command: Txn, outcomes: Iterator[bool]) -> Iterator[Op]:
    """Yield the operations that will run, given the outcomes of the comparisons."""
    for op in command.then if next(outcomes) else command.otherwise:
        if type(op) is Txn:
            yield from _chosen(op, outcomes)
        else:
            yield op


def _conflict(state: Readable, ops: Iterator[Op]) -> str:
    """Return an error message if ``ops`` cannot run in this state, or else an empty string."""
    attached: Counter[int] = Counter()
    size = 0
    for op in ops:
        if type(op) is Put:
            old = state.get(op.key)
            size += len(old or b"")
            if (op.value is None or op.lease == KEEP_LEASE) and old is None:
                return txn.NOTHING_TO_KEEP
            if op.lease and op.lease != KEEP_LEASE:
                attached[op.lease] += 1
        elif type(op) is DeleteRange:
            found = islice(keys.iterate(state, op.key, op.end), DELETED_KEYS_MAX + 1)
            sizes = [len(record) for _, record in found]
            size += sum(sizes)
            if len(sizes) > DELETED_KEYS_MAX:
                return f"the range has more than {DELETED_KEYS_MAX} keys; delete it in parts"
        if size > DELETED_BYTES_MAX:
            return f"this replaces more than {DELETED_BYTES_MAX >> 20} MiB; do it in parts"
    return next(filter(None, (leases.refusal(state, *each) for each in attached.items())), "")


@define(eq=False)
class _Run(txn.Run):
    """Runs a transaction's operations.  :func:`_conflict` has already checked the write limits."""

    def read(self, op: Range, revision: int) -> RangeResult:
        try:
            return keys.read(self.state, op, revision, RANGE_BYTES_MAX)
        except OverBudget:
            return RangeResult(revision, (), 0, more=True)

    def put(self, op: Put) -> PutResult:
        return keys.put(self.transaction, op, self.batch, self.label)

    def delete(self, op: DeleteRange) -> DeleteResult:
        found = [KeyValue(*each) for each in keys.iterate(self.transaction, op.key, op.end)]
        return keys.delete_all(self.transaction, found, self.batch, self.label)


def end_lease(transaction: Transaction, lease: Lease, batch: Batch) -> Lease:
    """Delete a lease and all its keys, however large they are."""
    part: list[KeyValue] = []
    size = 0
    for item in leases.attached(transaction, leases.keys_of(transaction, lease.id), batch.work):
        size += len(item.record)
        # The history record for one revision is limited in size.  When the limit is reached, delete
        # the keys collected so far, and continue at the next revision.
        if size > DELETED_BYTES_MAX:
            batch.revision = keys.delete_all(transaction, part, batch).revision
            part = []
            size = len(item.record)
        part.append(item)
    batch.revision = keys.delete_all(transaction, part, batch).revision
    return leases.end(transaction, lease, batch.revision)
