"""Makes a task take effect only once, however late a duplicate request arrives.

A *call* is a client's request together with all of its retries, identified by an idempotency key
and a stamp (see ``core/keyspace/idempotency.py``).  A task reads, computes and then commits a
transaction, so a retry may send different commands than the first attempt did.  Each write is
therefore wrapped in a :class:`~uring.core.keyspace.commands.Step`, and the first step that succeeds
finishes the call.

The steps of a later attempt are skipped.  Such an attempt must not report the work that it has
planned, so it is aborted, and the task's ``retried`` method provides the reply instead.

A step's idempotency record does not say which request it belongs to.  On its own, it cannot detect
a client that reuses an idempotency key for a different request.  A task therefore first *claims*
its idempotency key by storing a second record, which holds a digest of the request.
"""

import hashlib
from collections.abc import Sequence
from typing import Any, cast

import msgspec
from attrs import define
from msgspec.structs import replace
from twisted.internet.defer import Deferred

from uring.core.engine.callbacks import Check, Done
from uring.core.engine.interface import Engine
from uring.core.engine.requests import write
from uring.core.keyspace.commands import (
    Call,
    DeleteRange,
    RaiseCounters,
    RevokeWithin,
    Stamped,
    Step,
    Txn,
    TxnResult,
)
from uring.core.keyspace.idempotency import REPEATED, RESULT_UNKNOWN
from uring.errors import (
    Conflict,
    IdempotencyKeyReused,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    StampExpired,
    TooLarge,
    Unavailable,
    UringError,
)
from uring.request_handlers.arguments import ChangingTask, Outcome, ResumableTask, Task
from uring.request_handlers.conditions import call_on, check_key

_WEBSOCKET_FIELDS = ("rid", "idempotency_key", "stamp")
_EXPIRED_STAMP = 0
"""A stamp (the number that shows a request's age) that always counts as expired.

Use it to check a command against an existing idempotency record without ever creating a record.
"""


class Stamp(Task, frozen=True):
    """Get the stamp to use for new calls; null if the cluster ignores stamps."""

    async def run(self, engine: Engine) -> Outcome:
        # Catch up with the leader first.  A lagging node could return a stamp that has already
        # expired, and a node with no data yet would wrongly report that the cluster ignores stamps.
        if not engine.is_current():
            await engine.catch_up()
        return 200, engine.stamp(), None


async def run_once(
    engine: Engine, task: ChangingTask, idempotency_key: str | None, stamp: int | None = None
) -> Outcome:
    """Run ``task`` and return its outcome.  Later requests with the same key have no effect."""
    check_key(idempotency_key, stamp)
    if idempotency_key is None:
        return await task.run(engine)
    await engine.catch_up()  # a lagging node may have an expired stamp, or miss an earlier attempt
    call = call_on(engine, idempotency_key, stamp)
    is_claimed = await _claim(engine, task, call)
    if isinstance(task, ResumableTask):
        task = replace(task, began=await _first_revision(engine, task, call))
    attempt = _CallEngine(engine, call)
    try:
        outcome = await task.run(cast(Engine, attempt))
    except NotFound, Conflict, PreconditionFailed, TooLarge:  # Clients do not retry these errors.
        if attempt.was_skipped and not is_claimed:  # the key may belong to a different request
            raise OutcomeUnknown(RESULT_UNKNOWN.reason) from None
        # An earlier attempt can be the cause of the error, as when it has removed the subject.
        is_retry = is_claimed and not attempt.has_finished and not await _reject(engine, call)
        if is_retry and (reply := await task.retried(engine)) is not None:
            return reply
        raise
    except IdempotencyKeyReused:
        if not is_claimed:
            raise
        raise Conflict(
            "an earlier attempt of this request was rejected; send it with a new idempotency key"
        ) from None
    if not engine.is_finished(call):
        if outcome[2] is None:
            await _finish(engine, Step(call.key, Txn((), ()), call.stamp))
        else:
            await _reject(engine, call)
    return outcome


async def _claim(engine: Engine, task: Task, call: Call) -> bool:
    """Reserve the call's idempotency key for ``task``, by storing a digest of the task.

    Return True if the key is reserved for this task.  Raises IdempotencyKeyReused if it is reserved
    for a different task.

    Return False if a request with this key has already finished, but left no digest to compare.
    Either its digest has expired, or it never stored one, as with a key-value write.
    """
    fields = msgspec.to_builtins(task, order="sorted")
    arguments = {name: value for name, value in fields.items() if name not in _WEBSOCKET_FIELDS}
    request = _digest(msgspec.json.encode([type(task).__name__, arguments]))
    key = "\0claim " + _digest(call.key.encode()).hex()
    is_finished = engine.is_finished(call)
    try:
        await write(engine, _marker(key, request, _EXPIRED_STAMP if is_finished else call.stamp))
    except StampExpired:
        if not is_finished:
            raise
        return False
    except OutcomeUnknown as error:
        raise Unavailable("the request could not be started in time; try again") from error
    return True


async def _first_revision(engine: Engine, task: ResumableTask, call: Call) -> int:
    """Return the revision of a transaction without an effect, which only one attempt runs.

    The write in its unused branch keeps the engine from treating it as a query.
    """
    key = "\0began " + _digest(call.key.encode()).hex()
    nothing = Txn((), (), (DeleteRange(task.subject()),))
    (result,) = await write(engine, Stamped(key, nothing, call.stamp))
    return int(result.revision)


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _marker(key: str, content: bytes, stamp: int) -> Stamped:
    """Return a no-op command that only stores an idempotency record with a hash of ``content``.

    The no-op is a revocation of lease 0, which never exists.  An empty transaction would be a more
    obvious no-op, but the engine treats it as a query and stores no record.
    """
    return Stamped(key, RevokeWithin(0, (content,)), stamp)


async def _reject(engine: Engine, call: Call) -> bool:
    """Record the request as rejected.  Return False if an earlier attempt has succeeded."""
    return await _finish(engine, _marker(call.key, b"refused", call.stamp))


async def _finish(engine: Engine, command: Stamped) -> bool:
    """Record how the request has ended.  Return False if it has already ended in the other way.

    Even a request that changed nothing needs this record.  Otherwise, a late duplicate would run
    again, and could make a change because the data has changed in the meantime.
    """
    try:
        await write(engine, command)
    except IdempotencyKeyReused:
        return False
    except StampExpired:
        pass  # A duplicate request would get the same error, so it cannot take effect either.
    except UringError as error:
        raise OutcomeUnknown(f"the end of the request could not be recorded: {error}") from error
    return True


@define(eq=False)
class _CallEngine:
    """An engine proxy that adds the idempotency key to writes, so a retry cannot reapply them."""

    _engine: Engine
    _call: Call
    has_finished: bool = False
    """Whether this attempt has committed its transaction.

    Any later writes are cleanup.  They are sent without the idempotency key (not as a Step),
    because the engine would otherwise skip them as duplicates of that transaction.
    """
    was_skipped: bool = False
    """Whether a write was skipped because the call had finished.  The task then gets a Conflict."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    def submit(
        self, commands: Sequence[Any], done: Done, check: Check | None = None, client: object = None
    ) -> None:
        def note(results: Sequence[Any]) -> None:
            # A task's transactions all have operations, so only a skipped one has no results.
            succeeded = [it for it in results if isinstance(it, TxnResult) and it.succeeded]
            if REPEATED in results or not all(each.results for each in succeeded):
                self.was_skipped = True
                results = [REPEATED] * len(results)
            else:
                self.has_finished = bool(succeeded)
            done(results)

        if self.has_finished:
            self._engine.submit(commands, done, check, client)
        elif not isinstance(commands[0], RaiseCounters):
            steps = [Step(self._call.key, each, self._call.stamp) for each in commands]
            self._engine.submit(steps, note, check, client)
        elif self._engine.is_finished(self._call):
            note([REPEATED])
        else:  # It cannot be a Step.  If a concurrent duplicate gets through, tokens still rise.
            self._engine.submit(commands, done, check, client)

    def add_member(self, node_id: int, address: str | None) -> Deferred[None]:
        return self._engine.add_member(node_id, address, False, self._call)

    def remove_member(self, node_id: int, force: bool) -> Deferred[None]:
        return self._engine.remove_member(node_id, force, self._call)

    def transfer_leadership(self, node_id: int) -> Deferred[None]:
        return self._engine.transfer_leadership(node_id, self._call)
