"""Omits values from the large results of write transactions, and fills them in later.

Every node applies a transaction in its reactor thread, but only the node that replies to the client
needs the values that the transaction read.  Allocating memory for up to 64 MiB of values is slow,
so all nodes omit them from the result.  The replying node then reads them again with
:func:`complete`.
"""

from collections.abc import Iterator
from typing import Any

from attrs import define, field
from msgspec.structs import replace

from uring.core.keyspace import history
from uring.core.keyspace.commands import RangeResult, TxnResult
from uring.core.keyspace.limits import ONCE_RESULT_BYTES_MAX
from uring.core.keyspace.records import KeyValue, value_start
from uring.core.keyspace.state import Readable

SMALL_BYTES = 512
"""Records of up to this many bytes always keep their value."""


class Omitted(bytes):
    """A key's record with the value removed, leaving only the header."""

    __slots__ = ()


@define(eq=False)
class Omitter:
    """Builds the result items for one transaction's range reads.

    Once the results exceed ONCE_RESULT_BYTES_MAX in total, further items have their value omitted.
    """

    revision: int
    """The revision before the transaction."""
    has_omitted: bool = field(default=False, init=False)
    _kept: int = field(default=0, init=False)

    def __call__(self, name: bytes, record: bytes) -> KeyValue:
        item = KeyValue(name, record)
        # A result of up to ONCE_RESULT_BYTES_MAX may be stored, to be replayed to a duplicate
        # request.  A stored result is replicated state and must be complete, so omit nothing below
        # that size.
        if (
            self._kept <= ONCE_RESULT_BYTES_MAX
            or len(record) <= SMALL_BYTES
            or item.mod_revision > self.revision
        ):
            self._kept += len(record)
            return item
        self.has_omitted = True
        return KeyValue(name, Omitted(record[: value_start(record)]))


def is_incomplete(result: Any) -> bool:
    return any(type(item.record) is Omitted for each in _ranges(result) for item in each.items)


def _ranges(result: Any) -> Iterator[RangeResult]:
    if type(result) is RangeResult:
        yield result
    elif type(result) is TxnResult:
        for each in result.results:
            yield from _ranges(each)


def complete(state: Readable, result: Any) -> Any:
    """Return ``result`` with its omitted values filled in.  ``state`` may be at a later revision.

    Raise LookupError if a value has since changed and the old value is no longer in the history.
    """
    if type(result) is TxnResult:
        return replace(result, results=tuple(complete(state, each) for each in result.results))
    if type(result) is not RangeResult:
        return result
    heads = {item.name: item.record for item in result.items if type(item.record) is Omitted}
    found = {}
    for name, head in heads.items():
        if (record := state.get(name)) is not None and record.startswith(head):
            found[name] = record
    # Look for the remaining values in the change history.  Start at the transaction's own revision,
    # because the transaction may have changed a key after reading it.
    changes = history.changes_after(state, result.revision - 1)
    while len(found) < len(heads) and (change := next(changes, None)) is not None:
        if change.name in heads and change.old.startswith(heads[change.name]):
            found[change.name] = change.old
    items = [KeyValue(it.name, found[it.name]) if it.name in heads else it for it in result.items]
    return replace(result, items=tuple(items))
