"""Tasks that take effect once, however late a copy of their request arrives.

A task reads, computes and commits a transaction, so its copies would not send the same commands.
Each of its writes therefore becomes a :class:`~uring.core.keyspace.commands.Step` of the client's
call.

The record of a finished step does not say which request it belongs to.  So a task first claims its
idempotency key, in a second record with a digest of the request.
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
"""A command with this stamp is compared with its record, but never creates one."""


class Stamp(Task, frozen=True):
    """Read the stamp for calls that begin from now on; null if the cluster ignores stamps."""

    async def run(self, engine: Engine) -> Outcome:
        # An old stamp may have expired already, and an empty node would report that there are none.
        if not engine.is_current():
            await engine.catch_up()
        return 200, engine.stamp(), None


async def run_once(engine: Engine, task: Task, call: Call | None) -> Outcome:
    """Return the outcome of ``task``.  Afterwards, no copy of ``call`` has any effect."""
    if call is not None and not engine.is_current():  # the cluster version may be higher by now
        await engine.catch_up()
    if call is None or engine.stamp() is None:
        return await task.run(engine)
    is_claimed = await _claim(engine, task, call)
    try:
        outcome = await task.run(cast(Engine, _CallEngine(engine, call, is_claimed)))
    except (NotFound, Conflict, PreconditionFailed):  # the client takes these as final
        # Not a step, because the steps of a later copy would then report success.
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
    """Bind the call's key to ``task``.  Raises IdempotencyKeyReused if another task has it.

    Returns False if the call is finished and has no claim: the claim is forgotten, or the key was
    used by a write of keys or at a node of release 0.4.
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
    """Return a command whose only effect is its record, which has a hash of ``content``.

    No lease has the ID 0.  An empty transaction would be answered as a query, without a record.
    """
    return Stamped(key, RevokeWithin(0, (content,)), stamp)


async def _finish(engine: Engine, call: Call, command: Stamped) -> None:
    """Record a call that had nothing to change, because a later copy might find something."""
    try:
        if not engine.is_finished(call):
            await write(engine, command)
    except (StampExpired, IdempotencyKeyReused):
        pass  # no other copy can have an effect either
    except UringError as error:
        raise OutcomeUnknown(f"the end of the request could not be recorded: {error}") from error


@define(eq=False)
class _CallEngine:
    """An engine whose changes belong to one call."""

    _engine: Engine
    _call: Call
    _is_claimed: bool
    """If not, a transaction that is skipped as a duplicate may be that of another request."""
    _has_finished: bool = False
    """Whether this copy has committed its transaction, so that it may clean up afterwards."""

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
