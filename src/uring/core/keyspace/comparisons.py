"""Evaluates a transaction's comparisons, which decide which of its branches runs."""

import operator
from collections.abc import Callable, Iterator
from typing import Any

from uring.core.keyspace import keys
from uring.core.keyspace.commands import Compare, Txn
from uring.core.keyspace.records import KeyValue
from uring.core.keyspace.state import Readable

OPERATORS: dict[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_FIELDS = {
    "value": "value",
    "version": "version",
    "create": "create_revision",
    "mod": "mod_revision",
    "lease": "lease",
}


def outcomes(state: Readable, txn: Txn) -> list[bool]:
    """Evaluate the comparisons of ``txn``, and of each nested transaction that will run.

    Return one boolean for each transaction, in execution order: True if all its comparisons hold.
    All comparisons see the state from before ``txn``.
    """
    return list(_outcomes(state, txn))


def _outcomes(state: Readable, txn: Txn) -> Iterator[bool]:
    succeeded = all(_holds(state, compare) for compare in txn.compares)
    yield succeeded
    for op in txn.then if succeeded else txn.otherwise:
        if type(op) is Txn:
            yield from _outcomes(state, op)


def _holds(state: Readable, compare: Compare) -> bool:
    if not compare.end:
        return holds_for(state.get(compare.key), compare)
    is_missing = True
    for _, record in keys.iterate(state, compare.key, compare.end):
        if not holds_for(record, compare):
            return False  # Stop early, because the range may be large.
        is_missing = False
    return not is_missing or holds_for(None, compare)


def holds_for(record: bytes | None, compare: Compare) -> bool:
    """Return whether ``compare`` holds for a key's record.  Pass None for a missing key."""
    if record is None:
        return compare.target != "value" and OPERATORS[compare.operator](0, compare.operand)
    value = getattr(KeyValue(compare.key, record), _FIELDS[compare.target])
    return OPERATORS[compare.operator](value, compare.operand)
