"""Creates a worker's keys when it joins, and changes them when it leaves."""

from typing import Any, Self

import msgspec
from attrs import frozen
from msgspec.structs import replace

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, update, write
from uring.core.keyspace.commands import Compare, Grant, Range, RangeResult, Txn
from uring.core.keyspace.ranges import prefix_range
from uring.core.partitions.model import WorkerRecord, stored
from uring.core.recipes import items, partition_workers
from uring.core.recipes.assignments import AssignmentKeys
from uring.core.recipes.partition_workers import Registration, Report, is_awaited, reserve_op
from uring.core.recipes.partitions import PartitionKeys
from uring.core.recipes.stored_json import decode
from uring.core.recipes.transactions import Transaction, compare, get_op, put_op
from uring.errors import BadRequest, Conflict, NotFound
from uring.request_handlers import kv
from uring.request_handlers.recipe_transactions import as_command
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.leased_keys import commit_with_lease
from uring.request_handlers.websocket.work.messages import Join


def lost() -> NotFound:
    return NotFound("this worker's lease has ended; stop all work, and join with a new lease ID")


@frozen
class WorkerKeys:
    """The keys of one worker."""

    name: str
    """The name of the partition set."""
    lease: int
    assignments: str | None
    """The name of the set of items, if the partitions belong to one."""

    @classmethod
    def of(cls, given: Join) -> Self:
        """Raises BadRequest unless ``given`` names one set, and either joins or resumes."""
        resume = Join(given.rid, given.lease, given.partitions, given.assignments, given.token)
        if given.token and given != resume:
            raise BadRequest("Join with a token changes nothing; send only the set and the lease")
        if given.partitions is not None and given.assignments is None:
            return cls(partition_workers.check_set_name(given.partitions), given.lease, None)
        if given.assignments is not None and given.partitions is None:
            name = items.check_set_name(given.assignments)
            return cls(AssignmentKeys(name).partitions, given.lease, name)
        raise BadRequest('Join needs either "partitions" or "assignments", with the set\'s name')

    @property
    def of_set(self) -> PartitionKeys:
        return PartitionKeys(self.name)

    @property
    def worker(self) -> str:
        return f"{self.of_set.workers}{self.lease}"

    @property
    def report(self) -> str:
        return f"{self.of_set.reports}{self.lease}"

    def require_access(self, engine: Engine) -> None:
        """Check all permissions first, because a later refusal would leave a worker behind."""
        prefixes = [self.of_set.prefix]
        if self.assignments is not None:
            prefixes.append(AssignmentKeys(self.assignments).items)
        ranges = tuple((each.key, each.end) for each in map(prefix_range, prefixes))
        engine.require(Permission("write", ranges))


async def register(
    engine: Engine, order: CommandOrder, keys: WorkerKeys, given: Join, is_stale: bool = True
) -> int:
    """Create the worker, unless an earlier attempt did, and return its key's create revision."""
    count = given.count
    if keys.assignments is not None:
        count = items.partition_count(count or items.DEFAULT_COUNT)
    balance: Any = "count" if keys.assignments is None else "load"
    options = Registration(given.worker, given.weight, given.zone, given.value, balance=balance)
    process = {"host": given.host, "pid": given.pid}
    text = options.encode("drained" if given.drained else "active", given.replaces, process)
    compares = [compare(keys.worker, "created", 0)]
    if count is None:
        await _require_set(engine, keys)
    elif keys.assignments is None:
        compares.append(await _check_count(engine, keys, count, is_stale))
    puts = [
        put_op(keys.worker, text, keys.lease),
        put_op(keys.report, Report().encode(), keys.lease),
    ]
    txn = as_command(Transaction(compares, puts, [get_op(keys.worker)]))
    if count is not None:
        create = as_command(partition_workers.create_set(keys.of_set, count))
        txn = replace(txn, then=(*txn.then, create))
    result = await commit_with_lease(engine, order, given, txn)
    if result is None and given.ttl is None:
        raise NotFound("this lease does not exist; add a ttl to create it")
    if result is None:
        raise lost()
    if result.succeeded:
        return result.revision
    earlier: Any = kv.found(result.results[0])
    if earlier is None:  # the count has changed since it was checked
        return await register(engine, order, keys, given, is_stale=False)
    about = decode(WorkerRecord, earlier.value) or WorkerRecord()
    if (about.name, about.host, about.pid) != (given.worker, given.host, given.pid):
        raise Conflict("another worker has joined with this lease; choose a new random lease ID")
    return earlier.create_revision


async def _check_count(engine: Engine, keys: WorkerKeys, count: int, is_stale: bool) -> Any:
    """Return a comparison that holds while the set keeps its count.  Raises BadRequest.

    It compares the value, because the keeper rewrites that key with every assignment.
    """
    (found,) = await read(engine, Range(stored(keys.of_set.count)), stale=is_stale)
    if not found.items:
        return compare(keys.of_set.count, "created", 0)
    try:
        partition_workers.check_declared_count(keys.name, int(found.items[0].value), count)
    except BadRequest:
        if is_stale:  # this node may not have seen a resize yet
            return await _check_count(engine, keys, count, is_stale=False)
        raise
    return compare(keys.of_set.count, "value", found.items[0].value.decode())


async def _require_set(engine: Engine, keys: WorkerKeys) -> None:
    # A stale read usually answers at once, so the Join keeps its place among the commands.
    for is_stale in (True, False):
        (found,) = await read(engine, Range(stored(keys.of_set.count)), stale=is_stale)
        if found.items:
            return
    raise BadRequest(f"there are no partitions {keys.name!r}; add a count to create them")


async def leave(engine: Engine, keys: WorkerKeys, about: WorkerRecord, grace: float) -> None:
    """Mark the worker as leaving.  Nothing removes that mark, so no Start can follow its Stops."""
    if not is_awaited(about.name, grace, bool(about.drained)) or about.is_leaving:
        await hand_over(engine, keys)
    elif not about.is_restarting:  # the Leave after a resume must not extend the grace
        # With its weight, the worker keeps its partitions until its lease or the grace ends.
        (waiting,) = await write(engine, Grant(round(max(1.0, grace) * 1000)))
        reserve = reserve_op(keys.of_set, about.name, keys.lease, waiting.id)
        await _change_worker(engine, keys, {"is_restarting": True}, reserve)


async def hand_over(engine: Engine, keys: WorkerKeys) -> None:
    """Let each of the worker's partitions move as soon as its Stop is confirmed."""
    await _change_worker(engine, keys, {"weight": 0, "drained": 0})


async def _change_worker(
    engine: Engine, keys: WorkerKeys, changes: dict[str, Any], *also: dict[str, Any]
) -> None:
    def mark(found: RangeResult) -> Txn:
        if (own := kv.found(found)) is None:
            raise lost()
        text = msgspec.json.encode(msgspec.json.decode(own.value) | changes).decode()
        txn = as_command(Transaction(then=[put_op(keys.worker, text, keys.lease), *also]))
        return replace(txn, compares=(Compare(own.name, "mod", "=", own.mod_revision),))

    await update(engine, Range(stored(keys.worker)), mark)
