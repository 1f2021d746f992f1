"""Runs the commands of the protocol ``Work`` for one connection."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from attrs import field, frozen
from twisted.internet.defer import Deferred

from uring.core.keyspace.commands import Txn, TxnResult
from uring.errors import Conflict, NotFound, NotSupported
from uring.request_handlers.encoding import replies
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.subscriptions import Subscriptions
from uring.request_handlers.websocket.work.failures import outdated
from uring.request_handlers.websocket.work.membership import Membership, not_owned
from uring.request_handlers.websocket.work.messages import Failed, Join, Leave, Stopped
from uring.request_handlers.websocket.work.worker_keys import WorkerKeys


@frozen
class WorkCommands:
    _streams: Subscriptions
    _order: CommandOrder
    _clock: Any
    _joined: WeakValueDictionary[WorkerKeys, Membership] = field(
        factory=WeakValueDictionary, init=False
    )
    """Each worker's latest membership, which may have ended."""

    def join(self, given: Join, on_reply: Callable[[], None]) -> Membership:
        """Return a new membership, which the caller starts."""
        streams = self._streams
        if self._clock is None:
            raise NotSupported("the protocol Work needs a node; start one with --engine")
        streams.check_room(given.rid)
        membership = Membership(
            streams.engine,
            self._order,
            self._clock,
            streams.limits,
            given,
            streams.send,
            streams.full,
            on_reply,
            partial(streams.cancel, given.rid),
        )
        other = self._joined.get(membership.keys)
        if other is not None and streams.by_rid.get(other.rid) is other:
            raise Conflict(
                f"this worker already has the Join with the rid {other.rid}; Cancel that"
            )
        self._joined[membership.keys] = membership
        streams.add(given.rid, membership)
        return membership

    async def run(self, command: Stopped | Leave | Failed) -> Any:
        """Return the data of the reply."""
        membership = self._streams.by_rid.get(command.join)
        if not isinstance(membership, Membership):
            raise NotFound(
                f"this connection has no Join with the rid {command.join}; unless the worker is "
                "lost, resume with its token, which repeats each Stop that you have not confirmed"
            )
        if isinstance(command, Leave):
            return await self._order.run(partial(membership.leave, command.grace), None, False)
        if isinstance(command, Failed):
            change = membership.note_failure(command)
            if change is not None and not await self._commit(change):
                raise outdated(command)
            return None
        release = membership.confirm(command.partition, command.token)
        if release is not None and not await self._commit(release):
            raise not_owned(command.partition, command.token)
        return {"released": release is not None}

    async def _commit(self, txn: Txn) -> bool:
        # Unlike a task, this write does not hold up the next, so many are committed together.
        answers: Deferred[Sequence[Any]] = Deferred()
        self._order.submit(self._streams.engine, [txn], answers.callback)
        (result,) = await answers
        if not isinstance(result, TxnResult):
            raise replies.to_error(result)
        return result.succeeded
