"""The comparisons and operations of a transaction."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from uring.client.errors import InvalidType
from uring.client.values import Value, key_to_json, to_json


def compare(key: str, target: str, to: Value | int, op: str = "=") -> dict[str, Any]:
    """Compare the "revision", revision "created", "lease" or "value" of ``key``; 0 if absent."""
    value = to if isinstance(to, int) else to_json(to)
    return {"key": key_to_json(key), "target": target, "op": op, "to": value}


def put_op(key: str, value: Value, lease: int = 0) -> dict[str, Any]:
    """Store ``value`` within a transaction."""
    return {"Put": {"key": key_to_json(key), "store": to_json(value), "lease": lease}}


def get_op(key: str) -> dict[str, Any]:
    """Read ``key`` within a transaction."""
    return {"Get": {"key": key_to_json(key)}}


def delete_op(key: str) -> dict[str, Any]:
    """Remove ``key`` within a transaction."""
    return {"Delete": {"key": key_to_json(key)}}


def as_list(name: str, elements: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return the comparisons or operations of a transaction.  Raises InvalidType."""
    if isinstance(elements, dict | str):
        raise InvalidType(f"{name} must be a list; write {name}=[...] also for one element")
    return list(elements)
