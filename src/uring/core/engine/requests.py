"""Commands and queries as coroutines, for code that is built on top of the keyspace."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from twisted.internet.defer import Deferred

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import Command, Query, Range, RangeResult, Refused, Txn, TxnResult
from uring.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable, UringError, error_class

T = TypeVar("T")
ATTEMPTS = 20


async def write(engine: Engine, *commands: Command) -> Sequence[Any]:
    """Return the results of ``commands``.  Raises the first error among them."""
    answers: Deferred[Sequence[Any]] = Deferred()
    engine.submit(commands, partial(_answer, answers))
    return await answers


async def read(engine: Engine, *queries: Query, stale: bool = False) -> Sequence[Any]:
    """Return the answers to ``queries``, all from the same state.  Raises the first error."""
    answers: Deferred[Sequence[Any]] = Deferred()
    engine.query(queries, partial(_answer, answers), stale)
    return await answers


async def compute(engine: Engine, work: Callable[[], T], is_large: bool) -> T:
    """Return the result of ``work``, which runs in a thread if it ``is_large``."""
    return await engine.compute(work) if is_large else work()


async def update(
    engine: Engine, query: Range, change: Callable[[RangeResult], Txn]
) -> tuple[Txn, TxnResult]:
    """Commit the transaction that ``change`` computes from the keys in a range.

    The transaction must compare what it depends on.  If that has changed in the meantime, the keys
    are read again.  Returns the transaction and its result.
    """
    for _ in range(ATTEMPTS):
        (found,) = await read(engine, query)
        txn = change(found)
        (result,) = await write(engine, txn)
        if result.succeeded:
            return txn, result
    raise Overloaded("these keys are changing too often; try again later")


def _answer(answers: Deferred[Sequence[Any]], results: Sequence[Any]) -> None:
    for result in results:
        if isinstance(result, Refused):
            result = (error_class(result.code, Conflict.status) or Conflict)(result.reason)
        if isinstance(result, UringError):
            answers.errback(result)
            return
    answers.callback(results)


async def until_served(
    engine: Engine, call: Callable[[], Awaitable[T]], needs_leader: bool = False
) -> T:
    """Return the result of ``call``, which is retried while there is no leader, as in etcd.

    The call may have taken effect before it is retried.  With ``needs_leader``, or if this node is
    not a member, the first error is raised.
    """
    while True:
        try:
            return await call()
        except (Unavailable, OutcomeUnknown):
            if needs_leader or not engine.is_member:
                raise
        await engine.access.next_update()
