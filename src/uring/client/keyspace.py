"""Keys, values and transactions, and their JSON."""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import Any

from attrs import frozen

from uring.client.errors import InvalidType, parsing

Value = str | bytes
"""A text, or bytes that are not UTF-8."""


@frozen
class Item:
    """A key, with the revisions of its first and its last change; ``lease`` is 0 without one."""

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
            str(found["key"]),
            from_json(found["value"]),
            int(found["created"]),
            int(found["revision"]),
            int(found.get("lease", 0)),
        )


def check_value(value: Any) -> Any:
    """Return ``value``.  Raises InvalidType unless it is a text or bytes."""
    if not isinstance(value, str | bytes | bytearray | memoryview):
        raise InvalidType(
            f"a value must be str or bytes, not {type(value).__name__}; convert it, for example "
            "by str() or json.dumps()"
        )
    return value


def to_json(value: Value) -> Any:
    """Return a value as it is in JSON: a text, or {"base64": ...} for bytes."""
    if isinstance(value, str):
        return value
    return {"base64": b64encode(check_value(value)).decode()}


def from_json(found: Any) -> Value:
    """Return the value that :func:`to_json` was given."""
    return b64decode(found["base64"]) if isinstance(found, dict) else str(found)


def compare(key: str, target: str, to: Value | int, op: str = "=") -> dict[str, Any]:
    """Compare the "revision", revision "created", "lease" or "value" of ``key``; 0 if absent."""
    value = to if isinstance(to, int) else to_json(to)
    return {"key": key, "target": target, "op": op, "to": value}


def put_op(key: str, value: Value, lease: int = 0) -> dict[str, Any]:
    """Store ``value`` within a transaction."""
    return {"Put": {"key": key, "store": to_json(value), "lease": lease}}


def get_op(key: str) -> dict[str, Any]:
    """Read ``key`` within a transaction."""
    return {"Get": {"key": key}}


def delete_op(key: str) -> dict[str, Any]:
    """Remove ``key`` within a transaction."""
    return {"Delete": {"key": key}}
