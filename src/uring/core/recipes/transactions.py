"""Functions that build the comparisons and operations of a transaction."""

import operator
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from uring.core.recipes.errors import InvalidType
from uring.core.recipes.values import Value, from_json, key_to_json, to_json, value_bytes

if TYPE_CHECKING:
    from uring.core.recipes.stored_json import HasValue

_OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


class Transaction(NamedTuple):
    """The arguments of ``txn``, as a recipe builds them for both a client and a node."""

    compare: Sequence[Mapping[str, Any]] = ()
    then: Sequence[Mapping[str, Any]] = ()
    otherwise: Sequence[Mapping[str, Any]] = ()


def compare(
    key: str,
    target: Literal["value", "revision", "created", "version", "lease"],
    to: Value | int,
    op: Literal["=", "!=", "<", ">"] = "=",
) -> dict[str, Any]:
    """Build a condition for the ``compare`` list of a transaction.

    For example, ``compare("a", "created", 0)`` is true if the key "a" does not exist.

    :param target: Which property of ``key`` to test: its "value", its "lease", the "revision" of
        its last change, the revision at which it was "created", or its "version", which counts its
        writes.  If the key does not exist, all of these numbers are 0.
    :param to: The value to compare the property with.
    :param op: The operator: "=", "!=", "<" or ">".
    """
    value = to if isinstance(to, int) else to_json(to)
    return {"key": key_to_json(key), "target": target, "op": op, "to": value}


def put_op(key: str, value: Value, lease: int = 0) -> dict[str, Any]:
    """Build a transaction operation that stores ``value`` under ``key``.

    If ``lease`` is given, the key is deleted when that lease expires or is revoked.
    """
    return {"Put": {"key": key_to_json(key), "store": to_json(value), "lease": lease}}


def get_op(key: str) -> dict[str, Any]:
    """Build a transaction operation that reads ``key``."""
    return {"Get": {"key": key_to_json(key)}}


def delete_op(key: str) -> dict[str, Any]:
    """Build a transaction operation that deletes ``key``."""
    return {"Delete": {"key": key_to_json(key)}}


def holds(comparison: Mapping[str, Any], item: HasValue | None) -> bool:
    """Evaluate a comparison from :func:`compare` against ``item`` locally, as a node would."""
    target = comparison["target"]
    test = _OPERATORS[comparison["op"]]
    if target != "value":
        return bool(test(getattr(item, target, 0), comparison["to"]))
    return item is not None and test(*map(value_bytes, (item.value, from_json(comparison["to"]))))


def as_list(name: str, elements: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Return a transaction's comparisons or operations as a list.

    Raises InvalidType if the caller passed a single element instead of a sequence.
    """
    if isinstance(elements, dict | str):
        raise InvalidType(f"{name} must be a list; write {name}=[...] even for one element")
    return list(elements)
