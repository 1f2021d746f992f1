"""The results of calls for keys, and the parts of transactions."""

from __future__ import annotations

from typing import Any

from attrs import frozen

from uring.client.errors import parsing
from uring.client.values import Value, check_value, from_json, key_from_json, key_to_json, to_json

__all__ = [
    "Item",
    "Page",
    "Swap",
    "TxnResult",
    "Value",
    "check_value",
    "compare",
    "delete_op",
    "from_json",
    "get_op",
    "parse_item",
    "put_op",
    "to_json",
]


@frozen
class Item:
    """A key, with the revisions of its first and its last change; ``lease`` is 0 without one.

    Clients of etcd can store keys that are not UTF-8.  These are decoded with ``surrogateescape``,
    as the names of files are, and can be used in transactions.
    """

    key: str
    value: Value
    created: int
    revision: int
    lease: int = 0


@frozen
class Page:
    """Some keys, as they are at ``revision``; ``cursor`` is for the next page, None at the end."""

    items: tuple[Item, ...]
    revision: int
    cursor: str | None


@frozen
class Swap:
    """Whether a compare-and-swap stored; ``current`` is the value found when it did not."""

    stored: bool
    current: Value | None = None


@frozen
class TxnResult:
    """Whether the comparisons held, and the result of each operation of the branch taken."""

    succeeded: bool
    revision: int
    results: tuple[Item | None, ...]


def parse_item(found: Any) -> Item:
    """Return a key that is given as JSON.  Raises ProtocolError."""
    with parsing(found, "a key"):
        return Item(
            key_from_json(found["key"]),
            from_json(found["value"]),
            int(found["created"]),
            int(found["revision"]),
            int(found.get("lease", 0)),
        )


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
