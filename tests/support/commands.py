"""Commands and results for the keys of clients, written as text."""

from collections.abc import Iterable
from typing import Any

from uring.core.keyspace.commands import (
    Compare,
    DeleteRange,
    DeleteResult,
    Put,
    PutResult,
    Range,
    RangeResult,
    Txn,
)
from uring.core.keyspace.records import CLIENT


def put(key: str, value: str, lease: int = 0) -> Put:
    return Put(CLIENT + key.encode(), value.encode(), lease)


def get(key: str) -> Range:
    return Range(CLIENT + key.encode())


def delete(key: str) -> DeleteRange:
    return DeleteRange(CLIENT + key.encode())


def cas(key: str, check: str | None, value: str) -> Txn:
    """Return a compare-and-swap; without ``check``, the key must not exist."""
    name = CLIENT + key.encode()
    if check is None:
        compare = Compare(name, "create", "=", 0)
    else:
        compare = Compare(name, "value", "=", check.encode())
    return Txn((compare,), (put(key, value),), (Range(name),), "cas")


def value(result: Any) -> str | None:
    """Return the value that was read, or that a change has replaced."""
    if isinstance(result, PutResult):
        found = result.previous
    else:
        assert isinstance(result, RangeResult | DeleteResult), result
        items = result.items if isinstance(result, RangeResult) else result.previous
        found = items[0] if items else None
    return None if found is None else found.value.decode()


def values(results: Iterable[Any]) -> list[str | None]:
    """Return the value of each result; see :func:`value`."""
    return [value(each) for each in results]


def single(done):
    """Return the callback for a list of one command or query; ``done`` gets the one answer."""
    return lambda answers: done(answers[0])
