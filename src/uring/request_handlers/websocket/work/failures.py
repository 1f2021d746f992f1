"""Checks the command Failed, and stores an item's error where a Python worker would."""

from collections.abc import Mapping

from uring.core.keyspace.commands import Txn
from uring.core.partitions.model import Owned
from uring.core.recipes.assignments import AssignmentKeys, Failure
from uring.core.recipes.items import check_item_name, item_fences_for_token
from uring.core.recipes.partitions import partition_number
from uring.core.recipes.problems import TEXT_LENGTH
from uring.core.recipes.transactions import Transaction, compare, delete_op, put_op
from uring.errors import BadRequest, Conflict
from uring.request_handlers.recipe_transactions import as_command
from uring.request_handlers.websocket.work.messages import Failed
from uring.request_handlers.websocket.work.worker_keys import WorkerKeys


def outdated(given: Failed) -> Conflict:
    subject = f"partition {given.partition}" if given.item is None else f"the item {given.item!r}"
    return Conflict(
        f"this worker does not have {subject} with the token {given.token}, so its error is ignored"
    )


def error_text(given: Failed) -> str | None:
    return given.error and given.error[:TEXT_LENGTH].replace("\0", "?")


def ownership_of(given: Failed, owned: Mapping[int, Owned]) -> Owned:
    """Return the partition that ``given`` is about, or raise Conflict if it is not in ``owned``."""
    if given.item is None and given.partition is not None:
        if (found := owned.get(given.partition)) and found.token == given.token:
            return found
    elif given.item is not None and given.partition is None:
        # During a resize, a worker's partitions can have different counts.
        for count in {each.ownership.count for each in owned.values()}:
            found = owned.get(partition_number(given.item, count))
            if found and found.ownership.count == count and found.token <= given.token:
                return found
    else:
        raise BadRequest('Failed needs either "item" or "partition"')
    raise outdated(given)


def store_error(keys: WorkerKeys, owned: Owned, item: str, given: Failed) -> Txn:
    """Return the transaction that stores or deletes the error, unless the token is outdated."""
    if keys.assignments is None:
        raise BadRequest(f'{keys.name!r} has no items; send "partition" instead of "item"')
    of_items = AssignmentKeys(keys.assignments)
    fences = [
        compare(keys.of_set.owner(owned.worker, owned.number), "created", owned.token),
        *item_fences_for_token(of_items.item(check_item_name(item)), owned.token, given.token),
    ]
    key, error = of_items.error(item), error_text(given)
    change = delete_op(key) if error is None else put_op(key, Failure(error).encode())
    return as_command(Transaction(fences, [change]))
