"""The key layout of assignments: named items, each handled by the owner of its partition.

For a set named ``bots``, the partition set is called ``assignments:bots``, and the following keys
begin with ``assignments/bots/``:

- ``items/BITS/NAME``: an item and its data.
- ``errors/BITS/NAME``: the last error raised while working on the item.
- ``outbox/NN``: the guards that keep the changes from a database's outbox in order.
- ``counter/ID``: see ``divergence.py``.

BITS are the low bits of the name's hash, least significant first.  If the partition count is a
power of two, all items of one partition therefore share a key prefix.  No key depends on the
partition count, so items survive a resize and can be imported into any cluster.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

from uring.core.recipes.partitions import COUNT_MAX as PARTITIONS_MAX
from uring.core.recipes.partitions import partition_number
from uring.core.recipes.stored_json import Stored

PREFIX = "assignments/"
PARTITIONS_PREFIX = "assignments:"
"""Prepended to an assignment set's name to form the name of its partition set.

The prefix avoids clashes with partition sets that users create.
"""
BITS = 12
COUNT_MAX = 1 << BITS
"""The maximum number of partitions in an assignment set.

It is limited because a worker needs one watch per partition, and may own all of them.
"""
SET_NAME_BYTES_MAX = 200
NAME_BYTES_MAX = 1024


class ItemRecord(Stored, frozen=True):
    data: Any


class Failure(Stored, frozen=True):
    error: str


class AssignmentKeys:
    """The key prefixes of the assignment set ``name``, and the name of its partition set."""

    def __init__(self, name: str) -> None:
        self.items = f"{PREFIX}{name}/items/"
        self.errors = f"{PREFIX}{name}/errors/"
        self.outbox = f"{PREFIX}{name}/outbox/"
        self.counter = f"{PREFIX}{name}/counter/"
        self.partitions = PARTITIONS_PREFIX + name

    def item(self, name: str) -> str:
        return self.items + _path(name)

    def error(self, name: str) -> str:
        return self.errors + _path(name)

    def name_in(self, key: str) -> str | None:
        """Return the item name in an ``items/`` or ``errors/`` key, or None for any other key."""
        name = key.split("/", 4)[-1].encode(errors="replace").decode()
        path = _path(name)
        return name if name and key in (self.items + path, self.errors + path) else None


def group(number: int, count: int) -> str:
    """Return the bit string that starts the key path of every item in partition ``number``.

    If ``count`` is not a power of two, some items of other partitions have this prefix too.
    """
    return _bits(number)[: math.gcd(count, COUNT_MAX).bit_length() - 1]


def _path(name: str) -> str:
    return f"{_bits(partition_number(name, COUNT_MAX))}/{name}"


def _bits(number: int) -> str:
    return f"{number % COUNT_MAX:0{BITS}b}"[::-1]


def placement(partitions: Mapping[str, Any] | None, name: str) -> dict[str, Any]:
    """Return an item's partition, together with the partition's state and owner.

    ``partitions`` is a response of ``GET /partitions/NAME``, or None if no worker has started yet.
    """
    if partitions is None:
        return {"partition": None, "state": "unserved", "owner": None}
    number = partition_number(name, partitions["count"])

    def is_in(ranges: Sequence[Sequence[int]]) -> bool:
        return any(first <= number <= last for first, last in ranges)

    worker = next((each for each in partitions["workers"] if is_in(each["ranges"])), None)
    states = {
        "moving": any(each["partition"] == number for each in partitions["stopping"]),
        "served": worker is not None,
        "paused": is_in(partitions["paused"]),
        "set aside": any(each["partition"] == number for each in partitions["set_aside"]),
        "suspect": is_in(partitions["suspects"]),
    }
    return {
        "partition": number,
        "state": next((state for state, holds in states.items() if holds), "unserved"),
        "owner": worker and {field: worker[field] for field in ("name", "value", "host", "pid")},
    }


def holds_items(partition_set: str) -> bool:
    """Return whether a partition set belongs to items.  A partition's load is then their number."""
    return partition_set.startswith(PARTITIONS_PREFIX)


def count_max(partition_set: str) -> int:
    """Return the largest size of a partition set, which is lower if the set holds items."""
    return COUNT_MAX if holds_items(partition_set) else PARTITIONS_MAX
