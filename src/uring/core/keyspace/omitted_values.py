"""Large results of transactions that change keys: most values are left out, and read again later.

Every node applies such a transaction in its reactor, but only one needs the result.  Keeping 64 MiB
takes much longer than counting them, because all that memory is new.
"""

from __future__ import annotations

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
"""A record up to this size is always kept."""


class Omitted(bytes):
    """A record without its value."""

    __slots__ = ()


@define(eq=False)
class Omitter:
    """Decides about the records that the ranges of one transaction return."""

    revision: int
    """The revision before the transaction."""
    has_omitted: bool = field(default=False, init=False)
    _kept: int = field(default=0, init=False)

    def __call__(self, name: bytes, record: bytes) -> KeyValue:
        item = KeyValue(name, record)
        # A result that is stored for an idempotency key is part of the state, and must be whole.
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
    """Return ``result`` with all its values, from a later state.

    Raises LookupError if a value was changed since, and the history does not have it any more.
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
    # The transaction itself may have changed a key after it has read it.
    changes = history.changes_after(state, result.revision - 1)
    while len(found) < len(heads) and (change := next(changes, None)) is not None:
        if change.name in heads and change.old.startswith(heads[change.name]):
            found[change.name] = change.old
    items = [KeyValue(it.name, found[it.name]) if it.name in heads else it for it in result.items]
    return replace(result, items=tuple(items))
