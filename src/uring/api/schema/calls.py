"""Tasks that take effect once, however late a copy of their request arrives.

A task reads, computes and commits a transaction, so its copies would not send the same commands.
Each of its writes therefore becomes a :class:`~uring.keyspace.commands.Step` of the client's call.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from attrs import define
from twisted.internet.defer import Deferred

from uring.api.schema.arguments import Outcome, Task
from uring.engine.callbacks import Check, Done
from uring.engine.interface import Engine
from uring.engine.requests import write
from uring.errors import (
    Conflict,
    NotFound,
    OutcomeUnknown,
    PreconditionFailed,
    StampExpired,
    UringError,
)
from uring.keyspace.commands import Call, Step, Txn, TxnResult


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
    try:
        outcome = await task.run(cast(Engine, _CallEngine(engine, call)))
    except (NotFound, Conflict, PreconditionFailed):  # the client takes these as final
        await _finish(engine, call)
        raise
    await _finish(engine, call)
    return outcome


async def _finish(engine: Engine, call: Call) -> None:
    """Record a call that had nothing to change, because a later copy might find something."""
    try:
        if not engine.is_finished(call):
            await write(engine, Step(call.key, Txn((), ()), call.stamp))
    except StampExpired:
        pass  # so is every other copy
    except UringError as error:
        raise OutcomeUnknown(f"the end of the request could not be recorded: {error}") from error


@define(eq=False)
class _CallEngine:
    """An engine whose changes belong to one call."""

    _engine: Engine
    _call: Call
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
