"""Validates, stores and changes the number of partitions in a set."""

from __future__ import annotations

from uring.client.argument_checks import check_number
from uring.client.key_calls import KeyCalls
from uring.client.transactions import compare, get_op, put_op
from uring.core.recipes import assignments
from uring.core.recipes.partitions import COUNT_MAX, Keys
from uring.errors import BadRequest, Conflict, NotFound


def check_count(count: int | None) -> int | None:
    return None if count is None else check_number("the number of partitions", count, 1, COUNT_MAX)


async def create(calls: KeyCalls, name: str, wanted: int | None) -> int:
    """Return the stored number of partitions, first storing ``wanted`` if the set is new."""
    key = Keys(name).count
    then = [] if wanted is None else [put_op(key, str(wanted))]
    done = await calls.txn([compare(key, "created", 0)], then, [get_op(key)], repeatable=True)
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
    key = Keys(name).count
    present = await calls.get(key, detail=True)
    if present is None:
        raise NotFound(f"there are no partitions {name!r}; the first worker creates them")
    most = assignments.COUNT_MAX if name.startswith(assignments.PARTITIONS_PREFIX) else COUNT_MAX
    if not 1 <= count <= most or count % int(present.value):
        raise BadRequest(f"the number must be a multiple of {int(present.value)}, up to {most}")
    done = await calls.txn([compare(key, "value", present.value)], [put_op(key, str(count))])
    if not done.succeeded:
        raise Conflict("another client has just changed the number of partitions; try again")
