"""The comparisons and operations of a transaction."""

from __future__ import annotations

import operator
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from uring.client.errors import InvalidType
from uring.client.values import Value, from_json, key_to_json, to_json, value_bytes

if TYPE_CHECKING:
    from uring.client.results import Item

_OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


def compare(key: str, target: str, to: Value | int, op: str = "=") -> dict[str, Any]:
    """Build a comparison for a transaction.

    It tests the "revision", "created" revision, "lease" or "value" of ``key``.  A missing key has 0
    for its revisions and lease.
    """
    value = to if isinstance(to, int) else to_json(to)
    return {"key": key_to_json(key), "target": target, "op": op, "to": value}


def put_op(key: str, value: Value, lease: int = 0) -> dict[str, Any]:
    """Build a transaction operation that stores ``value``."""
    return {"Put": {"key": key_to_json(key), "store": to_json(value), "lease": lease}}


def get_op(key: str) -> dict[str, Any]:
    """Build a transaction operation that reads ``key``."""
    return {"Get": {"key": key_to_json(key)}}


def delete_op(key: str) -> dict[str, Any]:
    """Build a transaction operation that deletes ``key``."""
    return {"Delete": {"key": key_to_json(key)}}


def holds(comparison: Mapping[str, Any], item: Item | None) -> bool:
    """Evaluate a result of :func:`compare` for its key, as a node would."""
    target, test = comparison["target"], _OPERATORS[comparison["op"]]
    if target != "value":
        return test(getattr(item, target, 0), comparison["to"])
    return item is not None and test(*map(value_bytes, (item.value, from_json(comparison["to"]))))


def as_list(name: str, elements: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the comparisons or operations of a transaction.  Raises InvalidType."""
    if isinstance(elements, dict | str):
        raise InvalidType(f"{name} must be a list; write {name}=[...] also for one element")
    return list(elements)
