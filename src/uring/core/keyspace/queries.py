"""Runs read-only queries against a consistent view of the state, without using the log."""

from collections.abc import Iterator, Sequence
from typing import Any

from attrs import define

from uring.core.keyspace import comparisons, history, keys, leases, txn_validation
from uring.core.keyspace.commands import (
    GetLease,
    GetLeases,
    Query,
    Range,
    RangeResult,
    Refused,
    Txn,
    TxnResult,
)
from uring.core.keyspace.history_index import HistoryIndex
from uring.core.keyspace.limits import (
    QUERY_BYTES_MAX,
    QUERY_KEYS_MAX,
    RANGE_BYTES_MAX,
    TXN_PARTS_MAX,
)
from uring.core.keyspace.old_revisions import OldState, undo
from uring.core.keyspace.paging import Cursors, is_count, is_page
from uring.core.keyspace.state import Readable
from uring.core.keyspace.work_budget import Budget, Metered, OverBudget


def answer(state: Readable, queries: Sequence[Query], cursors: Cursors | None = None) -> list[Any]:
    """Run one request's queries, and return a result for each.

    If the queries together read more than the work budget allows, every result is Refused.
    """
    try:
        if len(queries) == 1 and type(queries[0]) is Range:
            # A single range query needs no work budget, because it reads each key at most once and
            # limits the size of its own result.
            return [_Request(state, cursors).read(queries[0])]
        budget = Budget(QUERY_KEYS_MAX, QUERY_BYTES_MAX)
        return answer_within(state, queries, budget, cursors=cursors)
    except OverBudget as excess:
        return [Refused("too_large", str(excess))] * len(queries)


def answer_within(
    state: Readable,
    queries: Sequence[Query],
    budget: Budget,
    charges_values: bool = False,
    cursors: Cursors | None = None,
) -> list[Any]:
    """Run one request's queries, and raise OverBudget if they exceed ``budget``.

    If ``charges_values`` is true, the size of the values counts even in scans that return only
    keys.
    """
    request = _Request(Metered(state, budget, charges_values=charges_values), cursors)
    return [request.answer(query) for query in queries]


class _Unreadable(Exception):
    """A transaction tried to read an unavailable revision.  ``args[0]`` is the Refused result."""


@define
class _Request:
    state: Readable
    cursors: Cursors | None
    _size: int = 0
    """The total size in bytes of the keys and values returned so far."""

    def answer(self, query: Query) -> Any:
        if isinstance(query, Range):
            return self._counted(self.read(query))
        if isinstance(query, GetLease):
            lease = leases.load(self.state, query.lease)
            return lease, leases.keys_of(
                self.state, query.lease, query.limit
            ) if lease.alive else []
        if isinstance(query, GetLeases):
            return leases.holders(self.state, query)
        return self._transact(query)

    def read(self, query: Range) -> RangeResult | Refused:
        revision = history.present(self.state)[0]
        is_present = query.revision in (0, revision)
        if not is_present and (refusal := history.refusal(self.state, query.revision, revision)):
            return refusal
        if self.cursors is not None and is_page(query):
            return self.cursors.read(self.state, query, revision)
        if self.cursors is not None and is_present and is_count(query):
            return self.cursors.count(self.state, query, revision)
        if is_present:
            return keys.read(self.state, query, revision)
        index = HistoryIndex() if self.cursors is None else self.cursors.index
        old = OldState(self.state, undo(self.state, index, query))
        return keys.read(old, query, query.revision)

    def _counted(self, result: RangeResult | Refused) -> RangeResult | Refused:
        if isinstance(result, RangeResult):
            self._size += sum([len(item.name) + len(item.record) for item in result.items])
            if self._size > RANGE_BYTES_MAX:
                raise OverBudget(
                    f"the results have more than {RANGE_BYTES_MAX >> 20} MiB; read them in parts"
                )
        return result

    def _transact(self, txn: Txn) -> TxnResult | Refused:
        if txn_validation.count_parts(txn) > TXN_PARTS_MAX:
            return Refused("too_large", txn_validation.TOO_MANY_PARTS)
        wrong = txn_validation.problem(txn, is_query=True)
        if wrong:
            return Refused("bad_request", wrong)
        outcomes = iter(comparisons.outcomes(self.state, txn))
        try:
            return self._operations(txn, outcomes, history.present(self.state)[0])
        except _Unreadable as unreadable:
            refused: Refused = unreadable.args[0]
            return refused

    def _operations(self, txn: Txn, outcomes: Iterator[bool], revision: int) -> TxnResult:
        succeeded = next(outcomes)
        results: list[RangeResult | TxnResult] = []
        for op in txn.then if succeeded else txn.otherwise:
            if isinstance(op, Txn):
                results.append(self._operations(op, outcomes, revision))
                continue
            if not isinstance(op, Range):
                raise TypeError("a transaction that changes keys is no query")
            found = self._counted(self.read(op))
            if isinstance(found, Refused):
                raise _Unreadable(found)
            results.append(found)
        return TxnResult(revision, succeeded, tuple(results))
