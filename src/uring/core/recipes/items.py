"""Adding and removing items, and the fencing of their owners.  ``assignments.py`` has the keys."""

from typing import Any

import msgspec

from uring.core.recipes.argument_checks import check_name, check_number, encode_data
from uring.core.recipes.assignments import (
    COUNT_MAX,
    NAME_BYTES_MAX,
    SET_NAME_BYTES_MAX,
    AssignmentKeys,
    ItemRecord,
)
from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.transactions import Transaction, compare, delete_op, put_op

DEFAULT_COUNT = 256
"""The number of partitions of a new set, unless its first worker asks for another."""


def check_set_name(name: str) -> str:
    check_name("the name of a set of items", name, SET_NAME_BYTES_MAX)
    if "/" in name or not name.isprintable():
        raise InvalidValue(f"{name!r}: a set's name must be printable and contain no /")
    return name


def check_item_name(name: str) -> str:
    return check_name("the name of an item", name, NAME_BYTES_MAX)


def partition_count(wanted: int) -> int:
    """Round ``wanted`` up to a power of two.

    Each partition's items then share a key prefix of their own, so a partition does not have to
    watch other partitions' items.
    """
    return 1 << (check_number("count", wanted, 1, COUNT_MAX) - 1).bit_length()


def encode_item(data: Any) -> str:
    """Encode an item's data as JSON with sorted keys, so that equal data gives equal text."""
    record = ItemRecord(msgspec.json.decode(encode_data(data)))
    return msgspec.json.encode(record, order="deterministic").decode()


def add_item(keys: AssignmentKeys, name: str, data: Any) -> Transaction:
    """Return the transaction that stores an item.  It succeeds if there is nothing to change."""
    key = keys.item(check_item_name(name))
    record = encode_item(data)
    store = [put_op(key, record), delete_op(keys.error(name))]
    return Transaction([compare(key, "value", record)], [], store)


def remove_item(keys: AssignmentKeys, name: str) -> Transaction:
    """Return the transaction that deletes an item.  It succeeds if the item exists."""
    key = keys.item(check_item_name(name))
    deletes = [delete_op(key), delete_op(keys.error(name))]
    return Transaction([compare(key, "created", 0, ">")], deletes)


def item_token(partition_token: int, revision: int) -> int:
    """Return the fencing token of an item that was last changed at ``revision``.

    The partition's token alone would stay the same when the item is removed and added again.
    Before using a token that is higher than the partition's, check that the partition still has
    this owner.  Otherwise, its next owner could get the same token.
    """
    return max(partition_token, revision)


def item_fences(partition_fence: dict[str, Any], key: str, revision: int) -> list[dict[str, Any]]:
    """Return the comparisons that hold while the item is unchanged, and has the same owner."""
    return [partition_fence, compare(key, "revision", revision)]


def item_fences_for_token(key: str, partition_token: int, token: int) -> list[dict[str, Any]]:
    """Return the comparisons that hold while :func:`item_token` gives ``token`` for this item."""
    if token > partition_token:
        return [compare(key, "revision", token)]
    return [compare(key, "created", 0, ">"), compare(key, "revision", partition_token + 1, "<")]
