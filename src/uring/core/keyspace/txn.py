"""etcd-style transactions: compare keys, then read or change several keys at one revision.

A transaction's work is counted as it runs.  If it exceeds a limit, its changes are rolled back
before anyone can see them.  Checking the limits up front would mean reading everything twice.
"""

from collections.abc import Iterator

from attrs import define, field

from uring.core.keyspace import comparisons, keys, leases, small_txn, txn_validation
from uring.core.keyspace.changes import FailedTxn
from uring.core.keyspace.commands import (
    CAS,
    KEEP_LEASE,
    DeleteRange,
    DeleteResult,
    OpResult,
    Put,
    PutResult,
    Range,
    RangeResult,
    Refused,
    Txn,
    TxnResult,
)
from uring.core.keyspace.keys import Batch
from uring.core.keyspace.limits import (
    DELETED_BYTES_MAX,
    DELETED_KEYS_MAX,
    RANGE_BYTES_MAX,
    TXN_CHANGES_MAX,
    TXN_KEYS_MAX,
    TXN_PARTS_MAX,
)
from uring.core.keyspace.omitted_values import Omitter
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.state import Transaction
from uring.core.keyspace.work_budget import Budget, Metered, OverBudget

NOTHING_TO_KEEP = "the key does not exist, so that it has no value or lease to keep"
PREFETCHED_OPERATIONS = 16
"""If a branch has more operations than this, the old values of the keys that it stores are
prefetched in bulk."""
PREFETCHED_COMPARISONS = 64
"""If a transaction has more comparisons than this, the compared keys are prefetched in bulk.  This
threshold is higher than that for operations, because compared keys are usually cached."""


class Conflict(Exception):
    """A transaction cannot run in the current state, for example because its lease has expired."""


class TooManyChanges(OverBudget):
    """A transaction deletes or replaces more data than its budget allows."""


def apply(transaction: Transaction, command: Txn, batch: Batch) -> TxnResult | Refused:
    """Apply ``command`` atomically, or return Refused and change nothing."""
    before = len(batch.events)
    if (result := small_txn.apply(transaction, command, batch)) is not None:
        return finish(command, result, batch, before)
    try:
        return attempt(transaction, command, batch)
    except OverBudget as excess:
        return refusal(excess)


def refusal(excess: OverBudget) -> Refused:
    # TooManyChanges is reported as "conflict", not "too_large", because existing programs expect
    # that code.
    return Refused("conflict" if isinstance(excess, TooManyChanges) else "too_large", str(excess))


def attempt(transaction: Transaction, command: Txn, batch: Batch) -> TxnResult | Refused:
    """Like :func:`apply`, but raise OverBudget if the transaction exceeds its budget."""
    parts = txn_validation.count_parts(command)
    batch.work.parts += parts
    if parts > TXN_PARTS_MAX:
        raise OverBudget(txn_validation.TOO_MANY_PARTS)
    batch.work.check()
    wrong = txn_validation.problem(command, batch.version)
    if wrong:
        return Refused("bad_request", wrong)
    budget = Budget(TXN_KEYS_MAX, RANGE_BYTES_MAX)
    state = Metered(transaction, budget, batch.work, charges_values=True)
    run = Run(transaction, state, batch, command.label)
    before = len(batch.events)
    if len(command.compares) > PREFETCHED_COMPARISONS:
        transaction.get_all([each.key for each in command.compares if not each.end])
    try:
        result = run.operations(command, iter(comparisons.outcomes(state, command)))
        run.check_leases()
    except Conflict as conflict:
        keys.undo(transaction, batch, before)
        return Refused("conflict", str(conflict))
    except OverBudget:
        keys.undo(transaction, batch, before)
        raise
    return finish(command, result, batch, before)


def finish(command: Txn, result: TxnResult, batch: Batch, before: int) -> TxnResult:
    """Finish a transaction: increment the revision if it changed any key.

    If a compare-and-swap changed nothing, emit a FailedTxn event instead.  ``before`` is the number
    of events that ``batch`` had when the transaction started.
    """
    if len(batch.events) > before:
        batch.revision += 1
    elif command.label == CAS:
        batch.events.append(FailedTxn(batch.revision, command, result))
    return result


@define(eq=False)
class Run:
    """Runs the operations of one transaction.

    The methods raise Conflict if an operation is impossible in the current state, and OverBudget if
    the transaction exceeds one of its limits.
    """

    transaction: Transaction
    state: Metered
    """A view of ``transaction`` whose reads count against the work budget."""
    batch: Batch
    label: str
    _omitter: Omitter | None = field(default=None, init=False)
    _changes: int = field(default=0, init=False)
    _deleted: int = field(default=0, init=False)
    _replaced: int = field(default=0, init=False)
    """The total size in bytes of the keys deleted or replaced so far.  It is limited because their
    old values must fit in a single history record."""
    _leases: dict[int, None] = field(factory=dict, init=False)
    """The IDs of the leases that the transaction attached keys to, as an ordered set."""

    def operations(self, txn: Txn, outcomes: Iterator[bool]) -> TxnResult:
        batch = self.batch
        succeeded = next(outcomes)
        before = len(batch.events)
        results: list[OpResult] = []
        ops = txn.then if succeeded else txn.otherwise
        if len(ops) > PREFETCHED_OPERATIONS:
            self.transaction.get_all([op.key for op in ops if type(op) is Put])
        for op in ops:
            if type(op) is Put:
                results.append(self.put(op))
            elif type(op) is DeleteRange:
                results.append(self.delete(op))
            elif type(op) is Range:
                results.append(self.read(op, batch.revision + (len(batch.events) > before)))
            elif type(op) is Txn:
                results.append(self.operations(op, outcomes))
        return TxnResult(batch.revision + (len(batch.events) > before), succeeded, tuple(results))

    def read(self, op: Range, revision: int) -> RangeResult:
        if not op.end:
            return keys.read(self.state, op, revision)
        omitter = self._omitter = self._omitter or Omitter(self.batch.revision)
        result = keys.read(self.state, op, revision, keep=omitter)
        self.batch.has_omitted |= omitter.has_omitted
        return result

    def put(self, op: Put) -> PutResult:
        self._count_change()
        old = self.transaction.get(op.key)
        if old is not None:
            size = len(op.key) + len(old)
            self.batch.work.size += size
            self._count_replaced(size)
            self.batch.work.check()
        elif op.value is None or op.lease == KEEP_LEASE:
            raise Conflict(NOTHING_TO_KEEP)
        if op.lease and op.lease != KEEP_LEASE and op.lease not in self._leases:
            self._leases[op.lease] = None
            self._check_lease(op.lease)
        return keys.put(self.transaction, op, self.batch, self.label)

    def delete(self, op: DeleteRange) -> DeleteResult:
        self._count_change()
        found = []
        for name, record in keys.iterate(self.state, op.key, op.end):
            self._deleted += 1
            if self._deleted > DELETED_KEYS_MAX:
                raise TooManyChanges(
                    f"this deletes more than {DELETED_KEYS_MAX} keys; delete them in parts"
                )
            self._count_replaced(len(name) + len(record))
            found.append(KeyValue(name, record))
        return keys.delete_all(self.transaction, found, self.batch, self.label)

    def _count_change(self) -> None:
        self._changes += 1
        if self._changes > TXN_CHANGES_MAX:
            raise OverBudget(
                f"this has more than {TXN_CHANGES_MAX} puts and deletes; do it in parts"
            )

    def _count_replaced(self, size: int) -> None:
        self.state.exempt(size)
        self._replaced += size
        if self._replaced > DELETED_BYTES_MAX:
            raise TooManyChanges(
                f"this replaces more than {DELETED_BYTES_MAX >> 20} MiB; do it in parts"
            )

    def check_leases(self) -> None:
        """Raise Conflict if the transaction has left a lease with too many keys.

        This check runs after all operations, so that keys that the transaction detached are
        subtracted.
        """
        for lease in self._leases:
            self._check_lease(lease)

    def _check_lease(self, lease: int) -> None:
        wrong = leases.refusal(self.transaction, lease, 0)
        if wrong:
            raise Conflict(wrong)
