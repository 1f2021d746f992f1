"""Makes a task take effect only once, however late a duplicate request arrives.

A *call* is a client's request together with all of its retries, identified by an idempotency key
and a stamp (see ``core/keyspace/idempotency.py``).  A task reads, computes and then commits a
transaction, so a retry may send different commands than the first attempt did.  Each write is
therefore wrapped in a :class:`~uring.core.keyspace.commands.Step`, and the first step that succeeds
finishes the call.

A step's idempotency record does not say which request it belongs to.  On its own, it cannot detect
a client that reuses an idempotency key for a different request.  A task therefore first *claims*
its idempotency key by storing a second record, which holds a digest of the request.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any, cast

import msgspec
from attrs import define
from twisted.internet.defer import Deferred

from uring.core.engine.callbacks import Check, Done
from uring.core.engine.interface import Engine
from uring.core.engine.requests import write
from uring.core.keyspace.commands import Call, RevokeWithin, Stamped, Step, Txn, TxnResult
from uring.core.keyspace.idempotency import RESULT_UNKNOWN
from uring.errors import (
    Conflict,
    IdempotencyKeyReused,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    StampExpired,
    Unavailable,
    UringError,
)
from uring.request_handlers.arguments import Outcome, Task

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


async def run_once(engine: Engine, task: Task, call: Call | None) -> Outcome:
    """Run ``task`` and return its outcome.  Later duplicates of ``call`` have no effect."""
    # Stamps work only from a certain cluster version on.  Catch up with the leader first, because a
    # lagging node may not know that the cluster has reached that version.
    if call is not None and not engine.is_current():
        await engine.catch_up()
    if call is None or engine.stamp() is None:
        return await task.run(engine)
    is_claimed = await _claim(engine, task, call)
    try:
        outcome = await task.run(cast(Engine, _CallEngine(engine, call, is_claimed)))
    except NotFound, Conflict, PreconditionFailed:  # Clients do not retry these errors.
        # Record the rejection, so that a late duplicate of this request cannot take effect.  Do not
        # use an empty Step, as the success path below does: it would record a success, and the
        # duplicate would then report success too.
        await _finish(engine, call, _marker(call.key, b"refused", call.stamp))
        raise
    except IdempotencyKeyReused:
        if not is_claimed:
            raise
        raise Conflict(
            "an earlier attempt of this request was rejected; send it with a new idempotency key"
        ) from None
    await _finish(engine, call, Step(call.key, Txn((), ()), call.stamp))
    return outcome


async def _claim(engine: Engine, task: Task, call: Call) -> bool:
    """Reserve the call's idempotency key for ``task``, by storing a digest of the task.

    Return True if the key is reserved for this task.  Raises IdempotencyKeyReused if it is reserved
    for a different task.

    Return False if a request with this key has already finished, but left no digest to compare.
    Either its digest has expired, or it never stored one, as with a key-value write.
    """
    await engine.catch_up()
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


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=16).digest()


def _marker(key: str, content: bytes, stamp: int) -> Stamped:
    """Return a no-op command that only stores an idempotency record with a hash of ``content``.

    The no-op is a revocation of lease 0, which never exists.  An empty transaction would be a more
    obvious no-op, but the engine treats it as a query and stores no record.
    """
    return Stamped(key, RevokeWithin(0, (content,)), stamp)


async def _finish(engine: Engine, call: Call, command: Stamped) -> None:
    """Record the request as finished, even if it changed nothing.

    Otherwise, a late duplicate would run again, and could make a change because the data has
    changed in the meantime.
    """
    try:
        if not engine.is_finished(call):
            await write(engine, command)
    except StampExpired, IdempotencyKeyReused:
        pass  # A duplicate request would get the same error, so it cannot take effect either.
    except UringError as error:
        raise OutcomeUnknown(f"the end of the request could not be recorded: {error}") from error


@define(eq=False)
class _CallEngine:
    """An engine proxy that adds the idempotency key to writes, so a retry cannot reapply them."""

    _engine: Engine
    _call: Call
    _is_claimed: bool
    """Whether the idempotency key is known to be reserved for this request.

    If False, a different request may have used the same key, and the engine would replay that
    request's result.  Transaction results are therefore reported as unknown.
    """
    _has_finished: bool = False
    """Whether this attempt has committed its transaction.

    Any later writes are cleanup.  They are sent without the idempotency key (not as a Step),
    because the engine would otherwise skip them as duplicates of that transaction.
    """

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    def submit(
        self, commands: Sequence[Any], done: Done, check: Check | None = None, client: object = None
    ) -> None:
        def note(results: Sequence[Any]) -> None:
            self._has_finished |= any(
                isinstance(each, TxnResult) and each.succeeded and bool(each.results)
                for each in results
            )
            if not self._is_claimed:
                results = [RESULT_UNKNOWN if type(each) is TxnResult else each for each in results]
            done(results)

        if not self._has_finished:
            commands = [Step(self._call.key, each, self._call.stamp) for each in commands]
        self._engine.submit(commands, note, check, client)

    def add_member(self, node_id: int, address: str | None) -> Deferred[None]:
        return self._engine.add_member(node_id, address, False, self._call)

    def remove_member(self, node_id: int, force: bool) -> Deferred[None]:
        return self._engine.remove_member(node_id, force, self._call)

    def transfer_leadership(self, node_id: int) -> Deferred[None]:
        return self._engine.transfer_leadership(node_id, self._call)
