"""Validates, stores and changes the number of partitions in a set."""

from uring.client.calls.keys import KeyCalls
from uring.core.recipes.argument_checks import check_number
from uring.core.recipes.assignments import count_max
from uring.core.recipes.partition_workers import can_resize, create_set
from uring.core.recipes.partitions import COUNT_MAX, PartitionKeys
from uring.core.recipes.transactions import compare, put_op
from uring.errors import BadRequest, Conflict, NotFound


def check_count(count: int | None) -> int | None:
    return None if count is None else check_number("the number of partitions", count, 1, COUNT_MAX)


async def create(calls: KeyCalls, name: str, wanted: int | None) -> int:
    """Return the stored number of partitions, first storing ``wanted`` if the set is new."""
    done = await calls.txn(*create_set(PartitionKeys(name), wanted), repeatable=True)
    found = None if done.succeeded else done.results[0]
    if found is not None:
        return int(found.value)
    if wanted is None:
        raise NotFound(
            f"there are no partitions {name!r}; specify how many to create: "
            f"client.partitions({name!r}, count=...)"
        )
    return wanted


async def resize(calls: KeyCalls, name: str, count: int) -> None:
    key = PartitionKeys(name).count
    present = await calls.get(key, detail=True)
    if present is None:
        raise NotFound(f"there are no partitions {name!r}; the first worker creates them")
    if not can_resize(name, stored := int(present.value), count):
        raise BadRequest(f"the number must be a multiple of {stored}, up to {count_max(name)}")
    done = await calls.txn([compare(key, "value", present.value)], [put_op(key, str(count))])
    if not done.succeeded:
        raise Conflict("another client has just changed the number of partitions; try again")
