"""Static validation of transactions: the checks that do not depend on the state."""

from bisect import bisect_left, bisect_right
from collections.abc import Set

from attrs import define, field

from uring.core.keyspace import keys
from uring.core.keyspace.commands import DeleteRange, Op, Put, Range, Txn
from uring.core.keyspace.limits import TXN_DEPTH_MAX, TXN_OPERATIONS_MAX, TXN_PARTS_MAX

DUPLICATE_KEY = "a transaction can change each key only once"
TOO_MANY_PARTS = (
    f"a transaction can have at most {TXN_PARTS_MAX} comparisons and operations, including those "
    "of nested transactions"
)


def count_parts(txn: Txn) -> int:
    """Return the number of comparisons and operations in ``txn``, including nested ones."""
    count = 0
    waiting = [txn]
    for each in waiting:  # The loop appends nested transactions to this list.
        count += len(each.compares)
        for op in (*each.then, *each.otherwise):
            count += 1
            if type(op) is Txn:
                waiting.append(op)
    return count


def only_reads(op: Op) -> bool:
    """Return whether ``op`` is read-only in all of its branches."""
    if type(op) is Txn:
        return all(map(only_reads, op.then)) and all(map(only_reads, op.otherwise))
    return type(op) is Range


def largest_value(op: Op) -> int:
    """Return the size of the largest value that ``op`` may store."""
    if type(op) is Txn:
        return max(map(largest_value, (*op.then, *op.otherwise)), default=0)
    return len(op.value or b"") if type(op) is Put else 0


def problem(txn: Txn, version: int = 1, is_query: bool = False) -> str:
    """Return an error message if ``txn`` is invalid, or else an empty string.

    ``version`` is the cluster version whose limits apply.  ``is_query`` says that the transaction
    is read-only, which allows it to read old revisions.
    """
    wrong = _problem(txn, 1, version, is_query)
    if wrong:
        return wrong
    try:
        for ops in (txn.then, txn.otherwise):
            if not _has_distinct_keys(ops):
                _changed(ops)
    except _DuplicateKey:
        return DUPLICATE_KEY
    return ""


def _problem(txn: Txn, depth: int, version: int, is_query: bool) -> str:
    if depth > TXN_DEPTH_MAX:
        return f"transactions can be nested at most {TXN_DEPTH_MAX} levels deep"
    for part in (txn.compares, txn.then, txn.otherwise):
        if len(part) > TXN_OPERATIONS_MAX:
            return f"compare, then and else can have at most {TXN_OPERATIONS_MAX} elements each"
    for compare in txn.compares:
        if isinstance(compare.operand, bytes) != (compare.target == "value"):
            return "a value must be compared with a string, and every other target with an integer"
        wrong = keys.problem(compare.key, compare.end)
        if wrong:
            return wrong
    for op in (*txn.then, *txn.otherwise):
        if isinstance(op, Txn):
            wrong = _problem(op, depth + 1, version, is_query)
        elif isinstance(op, Range) and op.revision and not is_query:
            return "a transaction can read only the present revision"
        elif isinstance(op, Put):
            wrong = keys.put_problem(op, version)
        else:
            wrong = keys.problem(op.key, op.end)
        if wrong:
            return wrong
    return ""


# -- keys that are changed twice -------------------------------------------------------------------


class _DuplicateKey(Exception):
    """A transaction would change a key twice."""


@define
class _Ranges:
    """A union of key ranges."""

    bounds: list[bytes] = field(factory=list)
    """The start and end of each range, as one flat sorted list.  Adjacent ranges are merged."""

    def add(self, first: bytes, end: bytes) -> None:
        if first < end:
            low = bisect_left(self.bounds, first)
            high = bisect_right(self.bounds, end)
            # If a new bound would be inserted at an odd index, it falls inside an existing range.
            # The two ranges then merge, so that bound is not needed.
            added = [bound for bound, place in ((first, low), (end, high)) if place % 2 == 0]
            self.bounds[low:high] = added

    def update(self, other: _Ranges) -> None:
        for first, end in zip(other.bounds[::2], other.bounds[1::2], strict=True):
            self.add(first, end)

    def __contains__(self, name: bytes) -> bool:
        return bisect_right(self.bounds, name) % 2 == 1


def _has_distinct_keys(ops: tuple[Op, ...]) -> bool:
    """Return whether every operation uses a single key, and no two use the same key.

    If so, no key is changed twice, and the caller can skip the slower check in :func:`_changed`.
    """
    names = {
        op.key for op in ops if not isinstance(op, Txn) and (isinstance(op, Put) or not op.end)
    }
    return len(names) == len(ops)


def _changed(ops: tuple[Op, ...]) -> tuple[set[bytes], _Ranges]:
    """Return the keys that ``ops`` store, and the ranges that they delete.

    Raise _DuplicateKey if a key could be changed twice.  The two branches of a nested transaction
    may store the same key, because only one of them runs.
    """
    stored: set[bytes] = set()
    deleted = _Ranges()

    def store(key: bytes, other_branch: Set[bytes] = frozenset()) -> None:
        if (key in stored and key not in other_branch) or key in deleted:
            raise _DuplicateKey
        stored.add(key)

    for op in ops:
        if type(op) is DeleteRange:
            deleted.add(op.key, op.end or op.key + b"\0")
    for op in ops:
        if type(op) is Txn:
            then = _changed(op.then)
            otherwise = _changed(op.otherwise)
            for key in then[0]:
                store(key)
            for key in otherwise[0]:
                store(key, then[0])
            deleted.update(then[1])
            deleted.update(otherwise[1])
    for op in ops:
        if type(op) is Put:
            store(op.key)
    return stored, deleted
